"""Commands that set up and operate servers: ``setup``, ``server``, ``member``, ``snapshot``, ``backup`` and others.

Each module is named after its command. Read ``server`` first.
"""
