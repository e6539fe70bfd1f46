"""Parsing of durations and numbers."""

import click

from paxos_rsm.cli.value_types import FiniteRange, WholeRange, parse_duration_s
from tests.unit.cli.helpers import refusal


def test_durations():
    assert [parse_duration_s(text) for text in ("5", "1.5s", "500ms")] == [5, 1.5, 0.5]
    for text in ("", "-1", "0", "0ms", "1e9", "inf", "nan"):
        assert "duration" in refusal(ValueError, parse_duration_s, text)


def test_parameter_types_convert_valid_values_and_explain_invalid_ones():
    for kind, value, found in (
        (FiniteRange(0, 10, min_open=True), "1e1", 10.0),
        (WholeRange(1, 3), "3", 3),
    ):
        assert kind.convert(value, None, None) == found
    for kind, value, words in (
        (FiniteRange(0, 10), "nan", "nan is not a finite number."),
        (FiniteRange(0), "inf", "inf is not a finite number."),
        (FiniteRange(0, 10), "10.5", "10.5 is not in the range 0<=x<=10."),
        (FiniteRange(0, 10), "abc", "'abc' is not a valid number."),
        (WholeRange(1), "0", "0 is not in the range x>=1."),
        (WholeRange(1), "1.5", "'1.5' is not a valid whole number."),
    ):
        assert words in refusal(click.BadParameter, kind.convert, value, None, None)
