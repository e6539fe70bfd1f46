"""Names the places in which two states differ."""

from collections.abc import Iterator
from itertools import takewhile
from operator import eq

from paxos_rsm.util.states.outline import Outline

SHOWN_MAX = 100
"""Maximum characters of each value in a difference."""


def differences(old: Outline | None, new: Outline | None, path: str = "self") -> Iterator[str]:
    """Yields a line such as ``self.counts['bolt']: 5 -> 2`` for each part that differs.

    A tuple equals a list, because JSON turns one into the other, which seldom harms. Order counts only in sequences.
    """
    is_same_kind = old and new and (old.text == new.text or {old.text, new.text} == {"tuple", "list"})
    if is_same_kind and old and new and old.parts is not None and new.parts is not None:
        for key in {**old.parts, **new.parts}:
            yield from differences(old.parts.get(key), new.parts.get(key), path + key)
    elif old != new:
        texts = ["missing" if each is None else str(each) for each in (old, new)]
        yield f"{path}: {' -> '.join(where_different(texts))}"


def first_differences(old: Outline, new: Outline, most: int = 4) -> list[str]:
    lines = list(differences(old, new))
    return lines[:most] + [f"and {len(lines) - most} more"] * (len(lines) > most)


def where_different(texts: list[str], size: int = SHOWN_MAX) -> list[str]:
    """Shortens two long texts so that their first difference remains visible."""
    hidden = sum(takewhile(bool, map(eq, *texts))) - size // 2
    if hidden > 0 and max(map(len, texts)) > size:
        texts = [f"…{each[hidden:]}" for each in texts]
    return [each if len(each) <= size else f"{each[: size - 1]}…" for each in texts]
