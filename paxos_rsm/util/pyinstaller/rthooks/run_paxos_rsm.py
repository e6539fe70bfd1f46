"""Runs before the application's script, and shares its global names."""

__import__("paxos_rsm.util.interpreter").util.interpreter.freeze_support()
