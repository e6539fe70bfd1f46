"""Owns this server's part in membership.

``roster`` forms the cluster, and tells the network about the members. ``member_requests`` follows requested changes.
"""
