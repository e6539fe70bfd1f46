"""Runs the methods with ``@not_replicated``, which stay outside the log."""
