"""The rules of earlier releases. This package is frozen: it must give the bytes and results they gave.

A new cluster imports none of it. A server imports ``old_rules`` for a log or snapshot of such a release. Up to 0.2.0,
every server ran every command (``old_calls``).
"""
