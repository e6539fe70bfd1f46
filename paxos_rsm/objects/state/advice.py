"""Errors whose messages the logs of servers contain, because they have no values of users."""

from typing import TypeVar

E = TypeVar("E", bound=Exception)


def advice(error: E, text: str = "") -> E:
    """Marks an error of this package for the logs. ``text`` replaces a message that may have values."""
    error.__dict__["advice"] = text or str(error)
    return error


def advice_in(error: BaseException) -> str:
    """Returns what the logs may contain of an error, or an empty text."""
    return str(vars(error).get("advice", ""))


def without_values(error: Exception, otherwise: str) -> str:
    """Returns the message of msgspec about a wrong type, and ``otherwise`` for all others, which may have values."""
    is_about_type = str(error).startswith("Expected `") and error.__cause__ is None
    return str(error) if is_about_type else otherwise
