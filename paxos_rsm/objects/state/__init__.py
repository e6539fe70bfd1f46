"""The state of a replicated object: its types and encodings, and the undoing of a failed command.

Read ``shapes`` first: it stores values by their annotations. ``containers`` has the collections, and ``journal`` undoes
their changes. ``stack``, ``nesting`` and ``nondeterministic_exceptions`` make errors the same on every server.
"""
