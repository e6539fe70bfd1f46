"""The command ``mirror``, which copies keys and leases to another cluster and keeps them up to date.

Read ``mirroring`` first. ``mirror`` has only the options.
"""
