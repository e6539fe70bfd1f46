r"""Strings, durations and sizes in the format of etcdctl, which is that of Go.

Scripts parse ``-w fields`` and write lines for ``txn`` and the interactive ``watch``, so the format is exact. Keys are
bytes: a byte that is not UTF-8 is written as ``\xff`` and read back as that byte.
"""

import os
import re

from paxos_rsm.util.text_files import check_unquoted_word

_SHORT = {
    "\a": r"\a",
    "\b": r"\b",
    "\f": r"\f",
    "\n": r"\n",
    "\r": r"\r",
    "\t": r"\t",
    "\v": r"\v",
    "\\": r"\\",
    '"': r"\"",
}
_LONG = {short[1]: char for char, short in _SHORT.items()} | {"'": "'"}

_ESCAPE = re.compile(
    r"\\(?:(?P<short>[abfnrtv\\\"'])|x(?P<hex>[0-9A-Fa-f]{2})|(?P<octal>[0-3][0-7]{2})"
    r"|u(?P<u>[0-9A-Fa-f]{4})|U(?P<U>[0-9A-Fa-f]{8})|(?P<bad>.?))",
    re.DOTALL,
)
_WORD = re.compile(r'"(?:[^"\\]|\\.)*"|\'[^\']*\'|[^\s"\']\S*|(?P<open>["\'])')


def quote(data: bytes) -> str:
    """Quotes ``data`` like Go's ``%q``: in double quotes, with everything unprintable escaped."""
    text = data.decode("utf-8", "surrogateescape")
    if text.isprintable():
        return '"' + text.replace("\\", r"\\").replace('"', r"\"") + '"'
    parts = []
    for char in text:
        code = ord(char)
        if char in _SHORT:
            parts.append(_SHORT[char])
        elif 0xDC80 <= code <= 0xDCFF:  # a byte that is not UTF-8
            parts.append(f"\\x{code - 0xDC00:02x}")
        elif char.isprintable():
            parts.append(char)
        elif code < 0x20 or code == 0x7F:
            parts.append(f"\\x{code:02x}")
        else:
            parts.append(f"\\u{code:04x}" if code < 0x10000 else f"\\U{code:08x}")
    return f'"{"".join(parts)}"'


def unquote(text: str) -> bytes:
    """Returns the bytes of a string in double quotes. Raises ValueError if it is invalid."""
    if len(text) < 2 or text[0] != '"' or text[-1] != '"':
        raise ValueError(f'{text} is not a string in double quotes, such as "key"')
    out = bytearray()
    at, end = 1, len(text) - 1
    while at < end:
        if text[at] == '"':
            raise ValueError(f'{text} contains a quote that is not escaped: write \\"')
        if text[at] != "\\":
            out += text[at].encode("utf-8", "surrogateescape")
            at += 1
            continue
        match = _ESCAPE.match(text, at, end)
        if match is None or match["bad"] is not None:
            raise ValueError(f"{text} has an invalid escape sequence: {text[at : at + 2]}")
        out += _escaped(match)
        at = match.end()
    return bytes(out)


def _escaped(match: re.Match[str]) -> bytes:
    if match["short"]:
        return _LONG[match["short"]].encode()
    if match["hex"]:
        return bytes((int(match["hex"], 16),))
    if match["octal"]:
        return bytes((int(match["octal"], 8),))
    code = int(match["u"] or match["U"], 16)
    try:
        return chr(code).encode()
    except (ValueError, OverflowError):
        raise ValueError(f"{match[0]} is not a character") from None


def split_words(line: str) -> list[str]:
    """Splits a line into words: a ``"Go string"``, a literal ``'string'``, or anything up to the next space.

    They are decoded like the arguments of a process: ``os.fsencode`` returns their bytes in every locale. Raises
    ValueError if a quote is not closed, or is a curly one.
    """
    words = []
    for match in _WORD.finditer(line):
        word = match[0]
        if match["open"]:
            raise ValueError(f"a quote is not closed: {line[match.start() :]}")
        if word[0] == '"':
            data = unquote(word)
        elif word[0] == "'":
            data = word[1:-1].encode("utf-8", "surrogateescape")
        else:
            check_unquoted_word(word)
            data = word.encode("utf-8", "surrogateescape")
        words.append(os.fsdecode(data))
    return words


def go_duration(seconds: float) -> str:
    """Formats a duration like Go, to the nanosecond: ``915.82µs``, ``1.06ms``, ``2.5s``."""
    nanoseconds = round(seconds * 1e9)
    for unit, size in (("s", 10**9), ("ms", 10**6), ("µs", 10**3)):
        if nanoseconds >= size:
            whole, rest = divmod(nanoseconds, size)
            fraction = f"{rest:0{len(str(size)) - 1}d}".rstrip("0")
            return f"{whole}.{fraction}{unit}" if fraction else f"{whole}{unit}"
    return f"{nanoseconds}ns" if nanoseconds else "0s"


def go_size(count: int) -> str:
    """Formats a size in powers of ten: ``20 kB``, ``1.5 MB``. Values below ten have one decimal."""
    value = float(count)
    if count < 10:
        return f"{count} B"
    for unit in ("B", "kB", "MB", "GB", "TB", "PB"):
        if value < 1000 or unit == "PB":
            break
        value /= 1000
    rounded = int(value * 10 + 0.5) / 10
    return f"{rounded:.0f} {unit}" if rounded >= 10 else f"{rounded:.1f} {unit}"
