"""Compares the key-value machine with the simulator's simple model."""
