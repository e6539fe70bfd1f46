"""Derives the version of a service, and words the advice of the errors that need a new one."""

from collections.abc import Mapping
from inspect import getattr_static
from typing import Any


def derive_code_version(cls: Any) -> None:
    """Raises it to the highest key of ``migrations``. The declaration refuses a malformed table later."""
    table = getattr(cls, "migrations", None)
    if isinstance(table, Mapping) and type(cls.code_version) is int:
        highest = max((each for each in table if type(each) is int), default=0)
        if highest > cls.code_version:
            cls.code_version = highest


def next_version(cls: Any, version: int) -> int:
    """Returns the number that the class needs to replace ``version``."""
    code_version: int = cls.code_version
    return max(version + 1, code_version)


def how_to_begin(cls: Any, version: int) -> str:
    """Says how the class becomes one that loads the state of ``version``, but does not run beside its code."""
    advice = f"set code_version to {next_version(cls, version)}"
    if _has_own_oldest(cls):
        return f"{advice} and delete oldest_compatible_version"
    return advice


def how_to_migrate(cls: Any, version: int, migration: str = "...") -> str:
    """Like :func:`how_to_begin`, for a declared state, which gets its version from ``migrations``."""
    entry = f"{next_version(cls, version)}: {migration}"
    advice = (
        f"add `{entry}` to `migrations`"
        if hasattr(cls, "migrations")
        else f"write `migrations = {{{entry}}}`"
    )
    if _has_own_oldest(cls) and cls.oldest_compatible_version <= version:
        return f"delete oldest_compatible_version, and {advice}"
    return advice


def _has_own_oldest(cls: Any) -> bool:
    return isinstance(getattr_static(cls, "oldest_compatible_version"), int)
