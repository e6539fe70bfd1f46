"""Shrinks a failing list to the few items that cause the failure."""

from collections.abc import Callable, Sequence
from typing import TypeVar

T = TypeVar("T")


def fewest(items: Sequence[T], fails: Callable[[Sequence[T]], bool], trials: int = 300) -> list[T]:
    """Removes items while ``fails`` stays true: half of them at a time, then a quarter, down to single ones.

    ``fails`` is called at most ``trials`` times, so the result is not always minimal.
    """
    kept = list(items)
    chunk_size = max(1, len(kept) // 2)
    while trials and kept:
        size_before = len(kept)
        start = 0
        while trials and start < len(kept):
            without_chunk = kept[:start] + kept[start + chunk_size :]
            trials -= 1
            if fails(without_chunk):
                kept = without_chunk
            else:
                start += chunk_size
        if chunk_size == 1 and len(kept) == size_before:
            break
        chunk_size = max(1, chunk_size // 2)
    return kept
