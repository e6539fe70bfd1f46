"""The codec of replicated objects: a value comes back equal, or the call fails.

``reader`` turns an annotation into a tree of type nodes. State, arguments, results, events, timers and JSON all use
that tree. Read ``node`` first. ``scalars``, ``elements``, ``records`` and ``unions`` have the nodes, and ``agreement``
compares a tree with the one in the log. To add a type, write its node and let ``reader`` choose it.
"""
