"""Tests with many cases. Many have two forms: a short one for every run, and a long one for CI or ``make nightly``."""

import os
from collections.abc import Callable
from typing import Any, TypeVar

import pytest

T = TypeVar("T")

LONG = "PAXOS_RSM_LONG_TESTS" in os.environ
"""Whether the long forms run."""


def short_or_long(short: T, long: T) -> T:
    """Returns the number for this run, usually a number of cases. The long form includes the short one's cases."""
    return long if LONG else short


def long_only(test: T) -> T:
    """Marks a test that only runs in the long form."""
    return pytest.mark.slow(
        pytest.mark.skipif(not LONG, reason="only in the long form; make test-long runs it")(test)
    )


def for_each(*rows: Any) -> Callable[[Callable[..., object]], Callable[[], None]]:
    """Makes one test of many cheap cases. A failure names its case, the first value of the row."""

    def decorated(check: Callable[..., object]) -> Callable[[], None]:
        def test() -> None:
            for name, *values in rows:
                try:
                    check(*values)
                except BaseException as error:
                    error.add_note(f"case: {name}")
                    raise

        return test

    return decorated
