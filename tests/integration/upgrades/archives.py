"""Fixtures for the archives of services in ``tests/compatibility/``."""

import pytest

from tests.compatibility import FOLDER
from tests.compatibility.record import unpack


def archives(name, record):
    """Returns a fixture that unpacks this archive of each release, and that of the current code."""
    recorded = sorted(each.parent.name for each in FOLDER.glob(f"*/{name}"))

    @pytest.fixture(scope="module", params=[*recorded, "unreleased"])
    def unpacked(request, tmp_path_factory):
        copy = tmp_path_factory.mktemp("service")
        if request.param in recorded:
            folder = FOLDER / request.param
        else:
            record(folder := copy)
        with (folder / name).open("rb") as archive:
            unpack(archive, copy)
        return copy

    return unpacked
