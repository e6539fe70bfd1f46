"""The data directory: the log, snapshots and the identity.

``directory`` opens everything. ``segments`` writes the log on the thread of ``writer``, and ``recovery`` reads it with
``segment_walk``. All access to the disk goes through ``files``, which ``memory`` simulates with crashes and damage.
"""
