"""Starts the scripts in ``benchmarks/`` at a tiny size, to show that they still work."""
