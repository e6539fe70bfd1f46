"""Runs the examples and public-API tests of the previous release against this checkout."""

VERSION, COMMIT = "0.7.0", "1f1dd2b5"
"""The release with which a candidate is compared, and from which the trial upgrades. A clone may lack its tag."""
