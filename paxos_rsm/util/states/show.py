"""Prints a state, or the parts of it that contain a text. Every line is escaped, because a state quotes its callers."""

import re
from collections.abc import Iterator

from paxos_rsm.util.printable import printable
from paxos_rsm.util.states.outline import Outline

ONE_LINE_MAX = 100
"""Characters beyond which a value is shown with one line for each of its parts."""
WHOLE_ITEM_MAX = 300
"""Characters up to which a search shows the whole item that contains a match."""
ROOT = "self"


def lines_of_state(state: Outline, containing: str = "") -> list[str]:
    """Returns the lines of all attributes, or of the parts that contain a text. The search ignores case and quotes."""
    lines = []
    for path, part in _matching_parts(ROOT, state, _normalized(containing)):
        lines += lines_of_value(path, part)
    return lines


def lines_of_value(path: str, value: Outline) -> list[str]:
    """Returns one line for a short value, and one for each part of a long one."""
    text = str(value)
    if len(text) <= ONE_LINE_MAX or not value.parts:
        return [printable(f"{path} = {text}")]
    lines = [f"{path}:"]
    lines += [f"    {suffix} = {part}" for suffix, part in value.parts.items()]
    return [printable(line) for line in lines]


def _matching_parts(path: str, whole: Outline, wanted: str) -> Iterator[tuple[str, Outline]]:
    """Yields the parts below ``whole`` that have the text in their path or their value, each with its path."""
    for suffix, part in (whole.parts or {}).items():
        part_path = path + suffix
        if wanted in _normalized(part_path):
            yield part_path, part
            continue

        text = _normalized(str(part))
        is_short_item = path != ROOT and len(text) <= WHOLE_ITEM_MAX
        if wanted in text and is_short_item:  # its other fields identify it
            yield part_path, part
            continue

        inner_matches = list(_matching_parts(part_path, part, wanted))
        if inner_matches:
            yield from inner_matches
        elif wanted in text:
            yield part_path, part


def _normalized(text: str) -> str:
    return re.sub("['\"]", "", text).casefold()
