"""Real servers with the objects of releases up to 0.3: their logs, their clients, and upgrades from them."""
