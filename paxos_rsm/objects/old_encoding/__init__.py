"""The encoding of calls and values before 0.4.0. It is frozen, like ``machine/replay/``, which builds on it."""
