"""Replicated objects on real servers."""
