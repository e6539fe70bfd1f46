"""Runs before the application's script, and shares its global names."""

__import__("paxos_rsm.interpreter").interpreter.freeze_support()
