"""Names the places in which two states differ."""

from collections.abc import Iterator

from paxos_rsm.machines.user_code.states.outline import Copy, Outline, Pointer

SHOWN_MAX = 100
"""Maximum characters of each value in a difference."""
CONTENT_LEVELS = 8
"""Levels to which two objects are compared if they are shared in different ways."""


def differences(old: Copy | None, new: Copy | None, path: str = "self") -> Iterator[str]:
    """Yields a line such as ``self.counts['bolt']: 5 -> 2`` for each part that differs. None is a missing value.

    Order counts only in sequences. The changes of a shared object are listed once, and sharing itself is no change.
    """
    return _OutlineComparison().differences(old, new, path)


class _OutlineComparison:
    def __init__(self) -> None:
        self._hashes: dict[tuple[int, int], int] = {}
        """The hash of an outline's content, by its ID and the levels that the hash covers."""

    def differences(self, old: Copy | None, new: Copy | None, path: str) -> Iterator[str]:
        if isinstance(old, Outline) and isinstance(new, Outline) and _kind_of(old) == _kind_of(new):
            for suffix, old_part, new_part in paired_parts(old, new):
                if old_part != new_part:
                    yield from self.differences(old_part, new_part, path + suffix)
        elif not self._are_alike(old, new):
            old_text, new_text = where_different([_text_of(old), _text_of(new)])
            yield f"{path}: {old_text} -> {new_text}"

    def _are_alike(self, old: Copy | None, new: Copy | None) -> bool:
        if old is None or new is None:
            return old is new
        if isinstance(old, Pointer) and isinstance(new, Pointer) and old.path == new.path:
            return True  # any change is listed at that path
        if isinstance(old, Pointer) or isinstance(new, Pointer):
            return self._hash_of(old, CONTENT_LEVELS) == self._hash_of(new, CONTENT_LEVELS)
        return old == new

    def _hash_of(self, value: Copy, levels: int) -> int:
        if isinstance(value, Pointer):
            value = value.target
        if isinstance(value, str):
            return hash(value)
        if levels == 0:
            return 0
        key = (id(value), levels)
        if key not in self._hashes:
            parts = [(suffix, self._hash_of(part, levels - 1)) for suffix, part in value.parts.items()]
            self._hashes[key] = hash((_kind_of(value), frozenset(parts)))
        return self._hashes[key]


def first_differences(old: Outline, new: Outline, most: int = 4) -> list[str]:
    """Returns the first differences, and a line that counts the others."""
    lines = list(differences(old, new))
    if len(lines) <= most:
        return lines
    return [*lines[:most], f"and {len(lines) - most} more"]


def paired_parts(old: Outline, new: Outline) -> Iterator[tuple[str, Copy | None, Copy | None]]:
    """Yields each suffix with its old and its new part. The suffixes that only ``new`` has come last."""
    for suffix in {**old.parts, **new.parts}:
        yield suffix, old.parts.get(suffix), new.parts.get(suffix)


def where_different(texts: list[str], size: int = SHOWN_MAX) -> list[str]:
    """Shortens two texts to ``size`` characters, so that their first difference remains visible."""
    is_too_long = any(len(text) > size for text in texts)
    skipped = _common_length(*texts) - size // 2
    if is_too_long and skipped > 0:
        texts = [f"…{text[skipped:]}" for text in texts]
    return [text if len(text) <= size else f"{text[: size - 1]}…" for text in texts]


def _kind_of(value: Outline) -> str:
    """A tuple is comparable with a list, because JSON turns one into the other, which seldom harms."""
    return "list" if value.class_name == "tuple" else value.class_name


def _text_of(value: Copy | None) -> str:
    return "missing" if value is None else str(value)


def _common_length(first: str, second: str) -> int:
    """Returns the number of equal characters at the start of two texts."""
    for index, (one, other) in enumerate(zip(first, second, strict=False)):
        if one != other:
            return index
    return min(len(first), len(second))
