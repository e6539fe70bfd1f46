"""The terminal of ``paxos-rsm dev``. The worker's output is escaped, because calls and tracebacks quote the callers."""

import codecs
import os
import re
import sys
import time

from paxos_rsm.util.printable import printable

STDIN = 0
TEXT_MAX = 300
"""Maximum characters of a call, and of its answer."""
ESCAPED_CHARACTER_MAX = 16
"""Maximum length of an escaped character: four bytes of UTF-8, each written as four characters."""
ESCAPES = re.compile(
    r"""
    \\\\                                                  # an escaped backslash, which starts no other escape
    | (?P<bytes> (?: \\[23][0-7]{2} | \\x[89a-f][0-9a-f] )+ )  # bytes beyond ASCII, in octal or in hex
    """,
    re.VERBOSE,
)


def say(line: str, *details: str) -> None:
    """Prints a line, and its details indented below it. One write keeps other threads from coming between them."""
    escaped = [printable(each) for each in (line, *details)]
    sys.stdout.write("\n    ".join(escaped) + "\n")


def say_call(call: str, answer: str, took_s: float, *details: str) -> None:
    """Prints the line of a call. ``answer`` is empty for timeouts, which have none."""
    outcome = f"{call} -> {answer}" if answer else call
    say_timed(f"{outcome} ({took_s * 1000:.1f} ms)", *details)


def say_timed(line: str, *details: str) -> None:
    say(f"{time.strftime('%X')} {line}", *details)


def readable(text: str) -> str:
    """Shortens the text of a call or a result, and decodes the UTF-8 that protobuf and ``repr`` have escaped."""
    text = ESCAPES.sub(_decoded, text[: TEXT_MAX * ESCAPED_CHARACTER_MAX])
    if len(text) <= TEXT_MAX:
        return text
    return f"{text[: TEXT_MAX - 1]}…"


def _decoded(escape: re.Match[str]) -> str:
    if escape["bytes"] is None:
        return escape[0]
    data = codecs.decode(escape["bytes"], "unicode_escape").encode("latin-1")
    return data.decode(errors="backslashreplace")


def is_background_job() -> bool:
    """Whether another job has the terminal. Reading it, or changing its mode, would then stop this process."""
    return os.isatty(STDIN) and os.tcgetpgrp(STDIN) != os.getpgrp()
