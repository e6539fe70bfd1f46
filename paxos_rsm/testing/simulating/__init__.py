"""The parts of ``simulate``, which checks a user's machine on a simulated cluster."""
