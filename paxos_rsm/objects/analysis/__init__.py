"""Reads the source of a replicated class, to find mistakes in it and to compare its versions.

Read ``determinism`` first: it refuses code that could differ between servers, as ``lost_changes`` and
``outer_variables`` do for other mistakes. ``forms`` compares the classes of different servers, with ``function_text``.
``dialects`` hides how versions of Python differ.
"""
