"""Explores every interleaving of three real Paxos nodes, within small bounds (docs/internals/protocol.md).

``scopes`` has the bounds, ``member`` drives one node, ``fingerprint`` says which of its states are equal, and
``search`` combines the members.
"""
