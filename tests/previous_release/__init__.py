"""Runs the examples and public-API tests of the previous release against this checkout."""

VERSION, COMMIT = "0.11.0", "072c7eb8"
"""The release with which a candidate is compared, and from which the trial upgrades. A clone may lack its tag."""
