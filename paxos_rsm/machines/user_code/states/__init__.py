"""Looks at the state of a user's machine, for ``paxos-rsm dev``, ``paxos-rsm state`` and the test tools.

With an instance, ``outline.py`` copies its attributes as text, ``compare.py`` lists the differences between two copies,
``show.py`` prints and searches one, and ``expressions.py`` evaluates what the user types. ``parts.py`` knows where each
kind of object has its attributes.

Without one, ``dumps.py`` compares two dumps, and ``dump_text.py`` prints their changes.
A server uses only ``dumps.py``.
"""
