"""The write-ahead log: promises, votes and decided entries on disk.

Read ``writer`` first: its thread syncs each batch before the replica may send the votes in it. ``segments`` appends the
records, and ``recovery`` reads them after a restart. All access to the disk goes through ``files``.
"""
