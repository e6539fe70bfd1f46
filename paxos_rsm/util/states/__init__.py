"""Looks at the attributes of a user's machine, for ``paxos-rsm dev`` and the test tools. A server never uses it.

``outline.py`` copies a state as text, ``compare.py`` lists the differences between two copies, and ``show.py`` prints
and searches one.
"""
