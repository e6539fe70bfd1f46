"""Turns a service's state into bytes, and back: ``codec`` chooses between ``declared`` and the user's own dump."""
