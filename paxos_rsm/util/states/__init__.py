"""Copies, compares and shows the attributes of a user's machine. Only tools use this package."""
