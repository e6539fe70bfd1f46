"""Quoting, durations and sizes as in Go, for compatibility with etcdctl."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from paxos_rsm.cli.go_strings import go_duration, go_size, quote, split_words, unquote
from tests.unit.cli.helpers import refusal


def test_quotes_as_go_does():
    for data, text in {
        b"a": '"a"',
        'x"\n\x01é'.encode(): r'"x\"\n\x01é"',
        b"\xff\x7f": r'"\xff\x7f"',
        b"\\ \t": r'"\\ \t"',
        "\u200b\U000e0001".encode(): r'"\u200b\U000e0001"',
        b"'": '"\'"',
    }.items():
        assert quote(data) == text
        assert unquote(text) == data


@pytest.mark.slow
@given(st.binary())
def test_no_byte_is_lost_in_quotes(data):
    assert unquote(quote(data)) == data


@pytest.mark.slow
@given(st.lists(st.binary(min_size=1)))
def test_a_line_of_quoted_words_gives_the_words(words):
    split = split_words(" ".join(map(quote, words)))
    assert [word.encode("utf-8", "surrogateescape") for word in split] == words


def test_unquote_reads_octal_and_single_quote_escapes():
    assert unquote(r'"\101\'"') == b"A'"


def test_an_invalid_string_is_refused_with_the_reason():
    for text, words in {
        "a": "not a string in double quotes",
        '"': "not a string in double quotes",
        '"a"b"': "quote that is not escaped",
        r'"\q"': r"an invalid escape sequence: \q",
        r'"\x1"': "an invalid escape sequence",
        r'"\ud800"': "is not a character",
        r'"\U99999999"': "is not a character",
    }.items():
        assert words in refusal(ValueError, unquote, text)


def test_a_line_is_split_into_words():
    for line, words in {
        "put a b": ["put", "a", "b"],
        "  put\ta  'one two' ": ["put", "a", "one two"],
        r'put "a b" "\n"': ["put", "a b", "\n"],
        r"put 'a\n' x'y": ["put", r"a\n", "x'y"],
        "put a ''": ["put", "a", ""],
        "": [],
    }.items():
        assert split_words(line) == words
    for line in ('put "a', "put 'a", 'put a "'):
        assert "not closed" in refusal(ValueError, split_words, line)


def test_durations_and_sizes_as_etcds_command_writes_them():
    seconds = (0, 5e-9, 915.82e-6, 1.195339e-3, 0.25, 2.5)
    assert list(map(go_duration, seconds)) == ["0s", "5ns", "915.82µs", "1.195339ms", "250ms", "2.5s"]
    sizes = (0, 9, 20480, 24576, 1500, 2 * 10**9)
    assert list(map(go_size, sizes)) == ["0 B", "9 B", "20 kB", "25 kB", "1.5 kB", "2.0 GB"]
