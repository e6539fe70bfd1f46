"""Owns the way of clients' commands to the replica.

Read ``session_service`` first: it serves the stream of our client library. ``own_sessions`` executes the calls of
clients that have no session, such as etcd's.
"""
