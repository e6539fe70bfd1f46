"""Names the places in which two states differ."""

from collections.abc import Iterator

from paxos_rsm.util.states.outline import Outline

SHOWN_MAX = 100
"""Maximum characters of each value in a difference."""


def differences(old: Outline | None, new: Outline | None, path: str = "self") -> Iterator[str]:
    """Yields a line such as ``self.counts['bolt']: 5 -> 2`` for each part that differs. None is a missing value.

    Order counts only in sequences.
    """
    if old is None or new is None or not _have_comparable_parts(old, new):
        if old != new:
            old_text, new_text = where_different([_text_of(old), _text_of(new)])
            yield f"{path}: {old_text} -> {new_text}"
        return
    for suffix, old_part, new_part in paired_parts(old, new):
        yield from differences(old_part, new_part, path + suffix)


def first_differences(old: Outline, new: Outline, most: int = 4) -> list[str]:
    """Returns the first differences, and a line that counts the others."""
    lines = list(differences(old, new))
    if len(lines) <= most:
        return lines
    return [*lines[:most], f"and {len(lines) - most} more"]


def paired_parts(old: Outline, new: Outline) -> Iterator[tuple[str, Outline | None, Outline | None]]:
    """Yields each suffix with its old and its new part. The suffixes that only ``new`` has come last."""
    old_parts = old.parts or {}
    new_parts = new.parts or {}
    for suffix in {**old_parts, **new_parts}:
        yield suffix, old_parts.get(suffix), new_parts.get(suffix)


def where_different(texts: list[str], size: int = SHOWN_MAX) -> list[str]:
    """Shortens two texts to ``size`` characters, so that their first difference remains visible."""
    is_too_long = any(len(text) > size for text in texts)
    skipped = _common_length(*texts) - size // 2
    if is_too_long and skipped > 0:
        texts = [f"…{text[skipped:]}" for text in texts]
    return [text if len(text) <= size else f"{text[: size - 1]}…" for text in texts]


def _have_comparable_parts(old: Outline, new: Outline) -> bool:
    """A tuple is comparable with a list, because JSON turns one into the other, which seldom harms."""
    if old.parts is None or new.parts is None:
        return False
    return old.text == new.text or {old.text, new.text} == {"tuple", "list"}


def _text_of(value: Outline | None) -> str:
    return "missing" if value is None else str(value)


def _common_length(first: str, second: str) -> int:
    """Returns the number of equal characters at the start of two texts."""
    for index, (one, other) in enumerate(zip(first, second, strict=False)):
        if one != other:
            return index
    return min(len(first), len(second))
