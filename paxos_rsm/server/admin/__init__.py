"""Owns what a server tells operators and their tools: its status, its log, its health and its methods.

Read ``admin_service`` first.
"""
