"""Reads and writes etcd's database file, so that backups move between etcd and paxos_rsm.

Read ``etcd_backup`` first. ``etcd_database`` maps the store to etcd's buckets, and ``bbolt`` knows the file format.
"""
