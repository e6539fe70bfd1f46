"""Examines a user's machine from outside: its source files, its state and its determinism."""
