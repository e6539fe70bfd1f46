"""Commands that read and change data: keys, transactions, watches, leases, locks, users and custom state machines.

Read ``kv`` first: it has ``put``, ``get`` and ``del``.
"""
