"""A text as the editors of Windows and macOS save it. The text must have a letter that is not ASCII, such as é."""

import pytest

RTF = "{\\rtf1\\ansi\\ansicpg1252\\cocoartf2761\n{\\fonttbl\\f0\\fswiss Helvetica;}\n\\f0\\fs24 \\cf0 "


def _windows(encoding):
    return lambda text: text.replace("\n", "\r\n").encode(encoding)


def _rich_text(text):
    return (RTF + text.replace("\n", "\\\n").replace("é", "\\'e9") + "}").encode()


READABLE = [
    pytest.param(str.encode, id="plain"),
    pytest.param(_windows("utf-8"), id="crlf"),
    pytest.param(_windows("utf-8-sig"), id="byte-order-mark"),
]
"""Functions from a text to bytes that must give the same result."""
LONE_CR = pytest.param(lambda text: text.replace("\n", "\r").encode(), id="lone-cr")
UNREADABLE = [
    pytest.param(_windows("utf-16"), "UTF-16", id="utf-16"),
    pytest.param(_windows("utf-16-le"), "UTF-16", id="utf-16-le"),
    pytest.param(_windows("utf-16-be"), "UTF-16", id="utf-16-be"),
    pytest.param(lambda text: text.replace("é", "e").encode("utf-16-le"), "UTF-16", id="utf-16-of-ascii"),
    pytest.param(_windows("cp1252"), "not UTF-8", id="windows-1252"),
    pytest.param(lambda text: text.encode("mac-roman"), "not UTF-8", id="mac-roman"),
    pytest.param(_rich_text, "RTF", id="rich-text"),
]
"""Functions from a text to bytes that must be refused, with a word of the message."""
