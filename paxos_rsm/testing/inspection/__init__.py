"""Reads the saved state of a service or a raw state machine, and tries the user's code on it, outside any server.

``paxos-rsm state``, ``backup --machine`` and the test tools use this package.

- ``saved_state`` reads a backup, and ``data_directory`` the newest snapshot of a stopped server. Neither needs code.
- ``dumps`` finds the user's dump in a snapshot.
- ``trial`` loads such a state into an instance of the user's class, and upgrades it as a member would.
- ``pending_calls`` shows the calls of scheduled commands and tasks.
- ``service_replay`` runs the log of a service for ``paxos-rsm replay``.
"""
