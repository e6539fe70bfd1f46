"""Runs the examples and public-API tests of the previous release against this checkout."""

VERSION, COMMIT = "0.8.0", "7ba64ebe"
"""The release with which a candidate is compared, and from which the trial upgrades. A clone may lack its tag."""
