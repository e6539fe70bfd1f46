"""Every interpreter writes values and f-strings as the version of a dialect does."""

import ast
import calendar
import sys
from zlib import crc32

import pytest

from paxos_rsm.objects.machine.replay.dialects import EARLIER, STANDARD, Dialect

PRINTED = {(3, 11): 0x1EBFB79D, (3, 12): 0x045EA812, (3, 13): 0xF7C64339, (3, 14): 0x1822B255}
"""Checksums of the ``repr`` of all characters, as these versions of Python compute it."""


@pytest.mark.slow
@pytest.mark.parametrize("python", PRINTED)
def test_all_characters_are_printed_as_by_the_version(python):
    """If this fails with a new version of Python, add its characters to NEW_CHARACTERS."""
    assigned = "".join(map(chr, range(0x34000)))  # later planes have only private and invisible characters
    assert crc32(Dialect(python).text_of(assigned).encode()) == PRINTED[python]


def test_an_escaped_backslash_is_not_taken_for_a_unicode_escape():
    assert Dialect((3, 12)).text_of("\\U0001fa77 \\\U0001fa77") == "'\\\\U0001fa77 \\\\\U0001fa77'"


def test_a_weekday_is_written_as_a_number_in_the_standard_dialect():
    """Python 3.12 turned the weekdays into an enum, which has another ``repr``."""
    assert STANDARD.text_of(calendar.SUNDAY) == "6"
    assert (EARLIER[0].text_of(calendar.SUNDAY) == "6") is (sys.version_info < (3, 12))


WIDTH = ast.FormattedValue(ast.Name("width"), -1, None)


def joined(*parts):
    """Returns the syntax tree of an f-string with these parts."""
    return ast.JoinedStr([ast.Constant(each) if isinstance(each, str) else each for each in parts])


@pytest.mark.parametrize(
    ("dialect", "parsed", "written"),
    [
        (STANDARD, joined(">", WIDTH, ""), joined(">", WIDTH)),
        (STANDARD, joined("-", ">5"), joined("->5")),
        (STANDARD, ast.Constant("->5"), joined("->5")),
        (Dialect((3, 12), pads_formats=True), joined(">", WIDTH), joined(">", WIDTH, "")),
        (Dialect((3, 12), pads_formats=True), joined(WIDTH, "f"), joined(WIDTH, "f")),
    ],
)
def test_a_format_spec_is_normalized_to_the_syntax_tree_of_the_dialect(dialect, parsed, written):
    assert ast.dump(dialect.format_of(parsed)) == ast.dump(written)
