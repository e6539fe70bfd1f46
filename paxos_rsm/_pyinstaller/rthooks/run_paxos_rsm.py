"""Runs before the application's script, and shares its global names."""

__import__("paxos_rsm.ground.interpreter").ground.interpreter.freeze_support()
