"""The state of a replicated object: its types and encodings, and the undoing of a failed command.

Read ``shapes`` first: it stores values by their annotations. ``containers`` has the collections, and ``journal`` undoes
their changes. ``effects`` records them. ``stack`` and ``nesting`` limit the depth of calls and values.
"""
