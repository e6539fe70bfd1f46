"""The multi-version key-value store, with the rules and error texts of etcd v3. It is the default state machine.

Read ``machine`` first: it applies the commands of ``types`` to ``store``, which keeps the versions of all keys.
"""
