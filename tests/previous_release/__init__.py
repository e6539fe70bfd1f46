"""Runs the examples and public-API tests of the previous release against this checkout."""

VERSION, COMMIT = "0.9.0", "dcc0f1c2"
"""The release with which a candidate is compared, and from which the trial upgrades. A clone may lack its tag."""
