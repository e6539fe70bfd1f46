"""Suggests the name that was probably meant."""

from collections.abc import Iterable


def nearest(name: str, known: Iterable[str], likeness: float = 0.6) -> str:
    """Returns the most similar of the ``known`` names, or "" if none has this likeness, which is up to 1."""
    import difflib  # takes a millisecond, so it is imported only after a typo

    return next(iter(difflib.get_close_matches(name, known, 1, likeness)), "")
