"""The data directory of a server: its identity, snapshots and backups. The log in it belongs to ``slot_log.wal``.

Read ``directory`` first: it locks, checks and opens everything. ``snapshot_files`` manages the snapshots, ``restore``
creates a directory from a backup, and ``verify`` checks one without a server.
"""
