"""Runs replicated objects in a server. ``contained`` and its ``worker`` keep a bad call from harming the server."""
