"""Prints a state, or the parts of it that contain a text. Every line is escaped, because a state quotes its callers."""

import re
from collections.abc import Iterator, Mapping

from paxos_rsm.machines.user_code.states.outline import ROOT, Copy, Outline
from paxos_rsm.util.printable import printable

ONE_LINE_MAX = 100
"""Characters beyond which a value is shown with one line for each of its parts."""
WHOLE_ITEM_MAX = 300
"""Characters up to which a search shows the whole item that contains a match."""


def lines_of_state(state: Outline, containing: str = "") -> list[str]:
    """Returns the lines of all attributes, or of the parts that contain a text."""
    lines = []
    for path, part in _TextSearch(containing).matching_parts(state, ROOT, ROOT):
        lines += _lines_of_value(path, part)
    return lines


def lines_of_values(values: Mapping[str, Copy]) -> list[str]:
    """Returns the lines of values, which are given by their paths."""
    return [line for path, value in values.items() for line in _lines_of_value(path, value)]


def _lines_of_value(path: str, value: Copy) -> list[str]:
    """Returns one line for a short value, and one for each part of a long one."""
    if not isinstance(value, Outline) or not value.parts or _is_short(value, ONE_LINE_MAX):
        return [printable(f"{path} = {value}")]
    lines = [f"{path}:"]
    lines += [f"    {suffix} = {part}" for suffix, part in value.parts.items()]
    return [printable(line) for line in lines]


def _is_short(value: Outline, length_max: int) -> bool:
    return len(value.parts) <= length_max and len(str(value)) <= length_max


class _TextSearch:
    """Finds the parts that have a text in their path or their value."""

    def __init__(self, text: str) -> None:
        self._wanted = _normalized(text)
        words = re.split(r"[.\[\]]", self._wanted)
        self._words = [word for word in words if word and not word.isdecimal()]
        """What any match needs in the text of a value, or in its path. That text has no indexes."""

    def matching_parts(self, whole: Outline, path: str, path_end: str) -> Iterator[tuple[str, Copy]]:
        """Yields the matches below ``whole``, each with its path. ``path_end`` is normalized, and may be shortened."""
        wanted = self._wanted
        for suffix, part in whole.parts.items():
            part_end = path_end + _normalized(suffix)
            if wanted in part_end:
                yield path + suffix, part
                continue

            text = _normalized(str(part))
            is_short_item = path != ROOT and len(text) <= WHOLE_ITEM_MAX
            if wanted in text and is_short_item:  # its other fields identify it
                yield path + suffix, part
                continue

            inner_matches = []
            if isinstance(part, Outline) and self._may_match_inside(text, part_end):
                inner_matches = list(self.matching_parts(part, path + suffix, part_end[-len(wanted) :]))
            if inner_matches:
                yield from inner_matches
            elif wanted in text:
                yield path + suffix, part

    def _may_match_inside(self, text: str, path_end: str) -> bool:
        return all(word in text or word in path_end for word in self._words)


def _normalized(text: str) -> str:
    """A search ignores case, and what ``repr`` adds to a string: quotes and backslashes."""
    return text.replace("'", "").replace('"', "").replace("\\", "").casefold()
