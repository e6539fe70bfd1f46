"""The output of the worker of ``paxos-rsm dev``. It is escaped, because calls and tracebacks quote the callers."""

import asyncio
import codecs
import importlib
import logging
import pdb
import re
import sys
import threading
import time
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any, TextIO

from paxos_rsm.util.printable import printable
from paxos_rsm.util.states.outline import Outline, state_of

TEXT_MAX = 300
"""Maximum characters of a call, and of its answer."""
ATTRIBUTE_MAX = 100
"""Characters beyond which an attribute is shown with one line for each item."""
SCREEN_LINES = 24
HINT = "Before Enter, you can type a text to search for, or an expression about self"
ESCAPED_BYTES = re.compile(r"\\\\|((?:\\[23][0-7]{2}|\\x[89a-f][0-9a-f])+)")
NOT_USERS_FILES = f"{Path(__file__).parents[1]}/", *asyncio.__path__, *importlib.__path__, "<frozen "

_muted_threads: set[int] = set()


def say(line: str, *details: str) -> None:
    sys.stdout.write("\n    ".join(map(printable, [line, *details])) + "\n")


def say_call(call: str, answer: str, took_s: float, *details: str) -> None:
    say(f"{time.strftime('%X')} {call}{answer and ' -> '}{answer} ({took_s * 1000:.1f} ms)", *details)


def say_state(machine: object, typed: str = "") -> None:
    """Prints the value of an expression about ``self``, or the parts of the state that contain the typed text."""
    typed = typed.strip()
    with unnoticed():
        if re.search(r"\bself\.", typed):
            found = [(typed, _value_of(typed, machine))]
        else:
            found = list(_matching_parts("self", state_of(machine), _unquoted(typed)))
    if not (lines := [line for each in found for line in lines_of(*each)]):
        lines = [
            f"nothing in the state contains {printable(typed)}. {HINT}"
            if typed
            else "the instance has no attributes yet"
        ]
    elif len(lines) > SCREEN_LINES:
        lines.append(f"{len(lines)} lines. {HINT}")
    print(*lines, sep="\n")


def lines_of(path: str, value: Outline) -> list[str]:
    """Returns one line for a short value, and one for each part of a long one."""
    if len(text := str(value)) <= ATTRIBUTE_MAX or not value.parts:
        return [printable(f"{path} = {text}")]
    return [
        printable(f"{path}:"),
        *(printable(f"    {suffix} = {part}") for suffix, part in value.parts.items()),
    ]


def _value_of(expression: str, machine: object) -> Outline:
    try:
        value = eval(expression, {**vars(sys.modules[type(machine).__module__]), "self": machine})
    except Exception as error:
        return Outline(f"{type(error).__name__}: {error}")
    return (state_of(SimpleNamespace(value=value)).parts or {}).get(".value", Outline(repr(value)))


def _matching_parts(path: str, whole: Outline, wanted: str) -> Iterator[tuple[str, Outline]]:
    """Shows a short item as a whole if it contains the text, because its other fields identify it."""
    for suffix, part in (whole.parts or {}).items():
        is_inside = wanted in (text := _unquoted(str(part)))
        if wanted in _unquoted(path + suffix) or (is_inside and path != "self" and len(text) <= TEXT_MAX):
            yield path + suffix, part
        else:
            yield from (
                list(_matching_parts(path + suffix, part, wanted)) or [(path + suffix, part)] * is_inside
            )


def _unquoted(text: str) -> str:
    return re.sub("['\"]", "", text).casefold()


def readable(text: str) -> str:
    """Shortens the text of a call or a result, and decodes the UTF-8 that protobuf and ``repr`` have escaped."""

    def decoded(found: re.Match[str]) -> str:
        data = codecs.decode(found[1] or "", "unicode_escape").encode("latin-1")
        return data.decode(errors="backslashreplace") or found[0]

    text = ESCAPED_BYTES.sub(decoded, text[: 16 * TEXT_MAX])  # a character has up to four escapes
    return text if len(text) <= TEXT_MAX else f"{text[: TEXT_MAX - 1]}…"


def users_traceback(error: BaseException) -> list[str]:
    """Returns the lines of a traceback without the frames of this package and of imports."""
    first = report = traceback.TracebackException.from_exception(error)
    while True:
        report.stack[:] = [each for each in report.stack if not each.filename.startswith(NOT_USERS_FILES)]
        if (earlier := report.__cause__ or report.__context__) is None:
            return "".join(first.format()).rstrip().split("\n")
        report = earlier


class _MutableStream:
    """Standard output or error. It drops what muted threads write, also through handlers that have kept it."""

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream

    def write(self, text: str) -> int:
        return len(text) if threading.get_ident() in _muted_threads else self._stream.write(text)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)


def allow_muting() -> None:
    """Lets :func:`unnoticed` drop output and log records. Call it before the user's code is imported."""
    sys.stdout, sys.stderr = _MutableStream(sys.stdout), _MutableStream(sys.stderr)
    make_record = logging.getLogRecordFactory()

    def make_mutable_record(*arguments: Any, **options: Any) -> logging.LogRecord:
        record = make_record(*arguments, **options)
        if threading.get_ident() in _muted_threads:
            record.levelno = logging.NOTSET - 1  # below the level of every handler
        return record

    logging.setLogRecordFactory(make_mutable_record)


@contextmanager
def unnoticed() -> Iterator[None]:
    """Runs the user's code in this thread without its output, its log records and its breakpoints. Not reentrant."""
    hooks = sys.breakpointhook, pdb.set_trace
    sys.breakpointhook = pdb.set_trace = lambda *_, **__: None
    _muted_threads.add(threading.get_ident())
    debugpy = sys.modules.get("debugpy")
    trace = debugpy.trace_this_thread if debugpy and debugpy.is_client_connected() else bool
    trace(False)
    try:
        yield
    finally:
        trace(True)
        _muted_threads.discard(threading.get_ident())
        sys.breakpointhook, pdb.set_trace = hooks
