"""Formats the entries of the slot log, as text and as JSON."""

import shlex
from base64 import b64encode
from contextlib import suppress
from itertools import compress, groupby
from typing import TYPE_CHECKING, Any

from paxos_rsm.cli.output import ballot_text, escaped, text_of
from paxos_rsm.store.key_ranges import ALL_FROM, Span, prefix_end, span
from paxos_rsm.util.printable import printable

if TYPE_CHECKING:
    from paxos_rsm.v1.admin_pb2 import LoggedCommand, LoggedEntry

KEY_CHARS_MAX = 200
"""Characters of a key after which the text format shortens it."""
BRIEF_ITEMS_MAX = 5
"""Maximum lines of an abbreviated slot, and operations of an abbreviated branch of a transaction."""


def heading(last_slot: int) -> str:
    return _row("slot", "ballot", "entry", last_slot)


def entry_lines(
    entry: "LoggedEntry",
    last_slot: int,
    *,
    as_hex: bool = False,
    brief: bool = False,
    keys: Span | None = None,
) -> list[str]:
    """Returns a line for each command. ``last_slot`` determines the width of the first column.

    ``brief`` abbreviates large slots and transactions. With ``keys``, it keeps only operations that name those keys.
    """
    texts = [] if entry.commands else ["no-op"]
    for (op, user), group in groupby(entry.commands, lambda command: (command.op, command.user)):
        commands = list(group)
        if (
            op.endswith("_session") and not user and len(commands) > 1
        ):  # each server opens several at its start
            texts.append(f"{op.removesuffix('_session')} {len(commands)} sessions")
        else:
            texts += [_command_text(command, as_hex, brief, keys) + _origin(command) for command in commands]
    if brief:
        texts = _abbreviated(texts, texts)
    return [_row(str(entry.slot), ballot_text(entry.ballot) or "-", text, last_slot) for text in texts]


def names_key(command: "LoggedCommand", keys: Span) -> bool:
    """Whether the command's key or range overlaps ``keys``, or that of an operation in one of its branches does."""
    if not command.key:
        return any(names_key(each, keys) for each in (*command.success, *command.failure))
    spans = keys, span(command.key, command.range_end)
    latest_start = max(start for start, _ in spans)
    return all(end is None or latest_start < end for _, end in spans)


def _abbreviated(texts: list[str], relevant: list[str]) -> list[str]:
    """Returns ``texts`` if they are few. Otherwise returns the first ``relevant`` ones, and counts the rest."""
    if len(texts) <= BRIEF_ITEMS_MAX:
        return texts
    kept = relevant[: BRIEF_ITEMS_MAX - 1]
    return [*kept, f"... and {len(texts) - len(kept):,} more (pipe the output to see all)"]


def _row(slot: str, ballot: str, text: str, last_slot: int) -> str:
    return f"{slot:>{max(len('slot'), len(str(last_slot)))}}  {ballot:7} {printable(text)}"


def _origin(command: "LoggedCommand") -> str:
    known = [f"{name} {value}" for name in ("session", "user", "caller") if (value := getattr(command, name))]
    return f"  [{', '.join(known)}]" if known else ""


def _command_text(
    command: "LoggedCommand", as_hex: bool, brief: bool = False, keys: Span | None = None
) -> str:
    if command.HasField("conditions"):
        parts = [_counted(command.conditions, "condition")]
        for label, branch in (("", command.success), ("else ", command.failure)):
            if branch:
                texts = [_operation_text(each, as_hex) for each in branch]
                if brief:
                    is_relevant = (keys is None or names_key(each, keys) for each in branch)
                    texts = _abbreviated(texts, list(compress(texts, is_relevant)))
                parts.append(label + ", ".join(texts))
        return f"txn: {'; '.join(parts)}"
    size = f"({_counted(command.size_bytes, 'byte')})" if command.HasField("size_bytes") else ""
    return f"{_operation_text(command, as_hex)} {size}".rstrip()


def _operation_text(command: "LoggedCommand", as_hex: bool) -> str:
    """Returns an operation as it appears inside a transaction."""
    if command.HasField("conditions"):
        return f"({_command_text(command, as_hex)})"
    key, end = map(escaped if as_hex else _key_text, (command.key, command.range_end))
    if command.range_end == ALL_FROM:
        end = "--from-key"
    elif command.range_end == prefix_end(command.key):
        end = "--prefix"
    elif command.range_end == command.key + b"\0":  # the range holds only this key
        end = ""
    op = command.op.replace("keep_alive", "keep-alive").replace("_", " ")
    return " ".join(filter(None, (op, command.subject, key, end)))


def _key_text(key: bytes) -> str:
    """Quotes a key with a space, which would otherwise look like the two ends of a range."""
    text = text_of(key, KEY_CHARS_MAX)
    return shlex.quote(text) if b" " in key else text


def _counted(count: int, noun: str) -> str:
    return f"{count} {noun}{'' if count == 1 else 's'}"


def entry_json(entry: "LoggedEntry") -> dict[str, Any]:
    commands = list(map(_command_json, entry.commands))
    return {"slot": entry.slot, "ballot": ballot_text(entry.ballot), "kind": entry.kind, "commands": commands}


def _command_json(command: "LoggedCommand") -> dict[str, Any]:
    shown: dict[str, Any] = dict.fromkeys(("op", "key", "key_text"))
    for field, value in command.ListFields():
        if isinstance(value, bytes):
            shown[field.name] = b64encode(value).decode()
            with suppress(UnicodeDecodeError):
                shown[f"{field.name}_text"] = value.decode()
        else:
            shown[field.name] = value if isinstance(value, str | int) else list(map(_command_json, value))
    return shown
