"""Runs replicated objects in a server.

``policy`` puts a ``gate`` in front of the leader's queue. ``contained`` and its ``worker`` keep a bad call from harming
the server.
"""
