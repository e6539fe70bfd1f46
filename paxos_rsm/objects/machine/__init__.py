"""The state machines that run replicated objects. Like those of ``machines``, they know no clock, disk or protobuf.

Read ``object_machine`` first: it runs one object, whose form and snapshots are in ``stored_object``.
``object_folder`` runs many of one class, and ``with_objects`` puts objects beside the key-value store.
``caches`` and ``decimals`` keep the state of the process out of results.
"""
