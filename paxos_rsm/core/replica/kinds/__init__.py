"""Owns what differs between the kinds of state machine: the store, raw machines and services, and objects.

``policies`` has one class for each kind. The policy for objects puts a ``gate`` in front of the leader's queue.
"""
