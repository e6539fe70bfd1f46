"""The checkers of a simulated run. They see every disk, message and result.

Read ``oracle`` first: it checks the rules of the protocol. ``executions`` checks that each command runs exactly once.
``kv_reference`` and ``access_reference`` are second implementations of the store.
"""
