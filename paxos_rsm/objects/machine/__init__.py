"""The state machines that run replicated objects. Like those of ``machines``, they know no clock, disk or protobuf.

Read ``object_machine`` first: it runs one object, and holds these parts:

- ``local_class``: this server's class, and which logged forms it may run;
- ``stored_object``: the values, with their ``logged_form``, its ``rules``, and the ``quarantine``;
- ``snapshots``: their encoding. ``form_notices`` proposes the next form.

``object_folder`` runs many of one class, and ``with_objects`` puts objects beside the key-value store.
``caches`` and ``decimals`` keep the state of the process out of results.
"""
