"""Owns the decisions about snapshots: when one is due (``snapshot_policy``), and which parts to send (``transfer``).

These modules touch no files. ``driver/snapshot_keeper.py`` does that work for them.
"""
