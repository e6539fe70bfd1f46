"""The state of a replicated object: how it is stored, and the undoing of a failed command.

Read ``shapes`` first: it stores values by their types. ``containers`` has the collections, and ``journal`` undoes
their changes. ``effects`` records them. ``stack`` and ``nesting`` limit the depth of calls and values.
"""
