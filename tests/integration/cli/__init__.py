"""The ``paxos-rsm`` command with real servers, signals and terminals."""
