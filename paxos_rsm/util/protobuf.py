"""Helpers for protobuf's C extension and for its pure-Python implementation, which pip installs on Alpine."""

from collections.abc import Iterable
from typing import Any

# protobuf has no public way to name its implementation.
from google.protobuf.internal import api_implementation
from google.protobuf.message import DecodeError

DECODE_ERRORS = (DecodeError, UnicodeDecodeError)
"""The errors for a malformed message. Pure Python raises the second for a string that is not UTF-8."""

IS_PURE_PYTHON = api_implementation.Type() == "python"


def imports_first(files: Iterable[Any], found: tuple[Any, ...] = ()) -> tuple[Any, ...]:
    """Returns ``found`` with these file descriptors and all that they import, each once and after its imports."""
    for file in files:
        if file not in found:
            found = (*imports_first(file.dependencies, found), file)
    return found
