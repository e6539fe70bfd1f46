"""State machines, which the log feeds. They know no clock, disk or protobuf.

Read ``base`` first: it has the interface that users implement. ``sessions`` wraps every machine and executes each
command exactly once. ``kv`` is the key-value store.
"""
