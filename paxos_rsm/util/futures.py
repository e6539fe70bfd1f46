"""Connects callbacks to futures."""

import asyncio
from typing import TypeVar

T = TypeVar("T")


def settle(answer: "asyncio.Future[T]", outcome: T) -> None:
    """Sets the result of a future, unless its caller has gone."""
    if not answer.done():
        answer.set_result(outcome)
