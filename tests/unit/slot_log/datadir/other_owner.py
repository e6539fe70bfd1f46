"""A directory that belongs to another user."""

import os
import tempfile
from pathlib import Path

import pytest

OWNER = 54_321
"""A user without an account."""


def directory_of_owner():
    """Yields a directory of another user, in a folder that all users may enter."""
    with tempfile.TemporaryDirectory() as folder:
        try:
            os.chown(folder, OWNER, OWNER)
        except OSError:
            pytest.skip("only root can act as another user")
        yield Path(folder)
