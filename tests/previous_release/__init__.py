"""Runs the examples and public-API tests of the previous release against this checkout."""

VERSION, COMMIT = "0.10.0", "35da4167"
"""The release with which a candidate is compared, and from which the trial upgrades. A clone may lack its tag."""
