"""Bursts of calls, greedy clients, and machines without free resources."""
