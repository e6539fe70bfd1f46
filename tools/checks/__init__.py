"""Runs ``make release-checks`` and ``make nightly``, and tells ``make release`` what has passed.

``catalogue.py`` cuts the checks into pieces, and ``runner.py`` runs them. ``record.py`` keeps each result with a hash
of the piece's inputs, which ``tree.py`` and ``observer.py`` determine. docs/internals/tests.md describes their use.
"""
