"""Owns everything that waits: the event loop, the timer, and the work on the data directory's files.

The driver stands above the synchronous ``Replica``. Read ``loop`` first. ``ticker`` turns time into ticks, and
``snapshot_keeper`` takes, fetches and installs snapshots.
"""
