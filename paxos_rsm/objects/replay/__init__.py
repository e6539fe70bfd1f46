"""The rules by which releases up to 0.2.0 ran every command on every server. This package is frozen.

A server imports it only for a log or snapshot of such a release, or during a rolling upgrade from one. Those commands
must give the results that they gave then.
"""
