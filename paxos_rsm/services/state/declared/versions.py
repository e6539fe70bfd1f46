"""Words the advice of the errors that need a new version of a service."""

from inspect import getattr_static
from typing import Any


def next_version(cls: Any, version: int) -> int:
    """Returns the number that the class needs to replace ``version``."""
    code_version: int = cls.code_version
    return max(version + 1, code_version)


def how_to_begin(cls: Any, version: int) -> str:
    """Says how the class becomes one that loads the state of ``version``, but does not run beside its code."""
    advice = f"set code_version to {next_version(cls, version)}"
    has_own_oldest = isinstance(getattr_static(cls, "oldest_compatible_version"), int)
    if has_own_oldest:
        return f"{advice} and delete oldest_compatible_version"
    return advice
