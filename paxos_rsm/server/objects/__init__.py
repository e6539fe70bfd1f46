"""Keeps a bad call of a replicated object from harming the server: limits for commands and for queries."""
