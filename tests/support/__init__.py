"""Small helpers for tests of every kind."""
