"""Writes the changes between two dumps as lines, with paths for jq. Every line is escaped, and has a bounded length."""

import json
from collections.abc import Sequence
from typing import Any

from paxos_rsm.machines.user_code.states.compare import where_different
from paxos_rsm.machines.user_code.states.dumps import (
    DictEntry,
    DumpChange,
    DumpChangeKind,
    PathStep,
    Several,
    compare_dumps,
)
from paxos_rsm.util.printable import printable

SHOWN_MAX = 60
"""Maximum characters of a value."""
KEY_MAX = 200
"""Maximum characters of a key. It is generous, because jq finds nothing under a shortened key."""
BLOCK_BYTES = 4096
"""Bytes that the search for the first different byte skips at once."""
SUMMARY_CHANGES = 3


def change_lines(changes: Sequence[DumpChange], most: int) -> list[str]:
    """Returns a line for each of the first changes, and one that counts the others."""
    lines = [printable(_line_of(change)) for change in changes[:most]]
    if len(changes) > most:
        lines.append(f"and {len(changes) - most:,} more")
    return lines


def where_dumps_differ(old: bytes, new: bytes) -> str:
    """Returns the worst changes in one line, which is empty if the dumps are equal."""
    return "; ".join(change_lines(compare_dumps(old, new), SUMMARY_CHANGES))


def _line_of(change: DumpChange) -> str:
    subject = f"{change.kind.value} {_jq_path(change.path)}{_keys_on(change.path)}"
    match change.kind:
        case DumpChangeKind.NOT_JSON:
            return f"different bytes that are not JSON: {_first_different_bytes(change.old, change.new)}"
        case DumpChangeKind.RESPELLED:
            return (
                f"equal values in another order or spelling: {_first_different_bytes(change.old, change.new)}"
            )
        case DumpChangeKind.RENAMED:
            return f"{subject} to {_jq_path([change.new])}{_places(change)}"
        case DumpChangeKind.LOST:
            values = _shortened(_json_text(change.old), SHOWN_MAX)
        case DumpChangeKind.ADDED:
            values = _shortened(_json_text(change.new), SHOWN_MAX)
        case DumpChangeKind.CHANGED | DumpChangeKind.REORDERED:
            values = _old_and_new(_json_text(change.old), _json_text(change.new))
    if change.changed_types is not None:
        old_type, new_type = (_shortened(name, SHOWN_MAX) for name in change.changed_types)
        values += f" (type changed from {old_type} to {new_type})"
    if change.places == 1:
        return f"{subject}: {values}"
    return f"{subject}{_places(change)}, such as {values}"


def _places(change: DumpChange) -> str:
    return "" if change.places == 1 else f" in {change.places:,} places"


def _keys_on(path: Sequence[PathStep]) -> str:
    """Names the keys that the path has only as indexes."""
    keys = [_shortened(step.key, SHOWN_MAX) for step in path if isinstance(step, DictEntry)]
    return f" (key {', '.join(keys)})" if keys else ""


def _jq_path(path: Sequence[PathStep]) -> str:
    text = "".join(map(_jq_step, path))
    return text if text.startswith(".") else f".{text}"


def _jq_step(step: PathStep) -> str:
    if isinstance(step, Several):
        return step.value
    if isinstance(step, DictEntry):
        return f"[{step.position}]"
    if isinstance(step, int):
        return f"[{step}]"
    key = _shortened(step, KEY_MAX)
    if key.isascii() and key.isidentifier():
        return f".{key}"
    return f"[{_json_text(key)}]"


def _json_text(value: Any) -> str:
    try:
        return json.dumps(value, ensure_ascii=False)
    except RecursionError:  # the parser may reach a greater depth than the encoder
        return "…"


def _shortened(text: str, length_max: int) -> str:
    return text if len(text) <= length_max else f"{text[: length_max - 1]}…"


def _old_and_new(old: str, new: str) -> str:
    return " -> ".join(where_different([old, new], SHOWN_MAX))


def _first_different_bytes(old: bytes, new: bytes) -> str:
    """Shows both dumps around their first difference. They must have one."""
    block_start = 0
    while old[block_start : block_start + BLOCK_BYTES] == new[block_start : block_start + BLOCK_BYTES]:
        block_start += BLOCK_BYTES
    window = slice(max(0, block_start - SHOWN_MAX), block_start + BLOCK_BYTES + SHOWN_MAX)
    return _old_and_new(_bytes_text(old[window]), _bytes_text(new[window]))


def _bytes_text(data: bytes) -> str:
    """Unlike ``repr``, this never chooses other quotes for one of two dumps."""
    return data.decode("latin-1").encode("unicode_escape").decode()
