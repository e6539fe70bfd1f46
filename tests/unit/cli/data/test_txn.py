"""``paxos-rsm txn``. Its input has comparisons, success requests and failure requests, each ended by an empty line.

``refused`` runs a command that must exit with ``code`` (default: 128, bad usage), and returns its error.
"""

import io
import os

import pytest

from paxos_rsm.cli.data.txn import parse_compare, parse_operation, read_txn
from paxos_rsm.cli.failures import BadInput
from paxos_rsm.v1 import kv_pb2 as pb
from tests.unit.cli.helpers import refusal, refused, run, stored

C = pb.Compare


def read(text):
    """Parses the text as the standard input of ``txn``."""
    return read_txn(iter(text.split("\n")[:-1]))


def test_comparisons_are_parsed():
    for line, target, result, value in (
        ('mod("k") > "0"', C.MOD, C.GREATER, {"mod_revision": 0}),
        ('m("k") = "7"', C.MOD, C.EQUAL, {"mod_revision": 7}),
        ('create("k") < "7"', C.CREATE, C.LESS, {"create_revision": 7}),
        ('c("k") != "7"', C.CREATE, C.NOT_EQUAL, {"create_revision": 7}),
        ('ver("k") = "-1"', C.VERSION, C.EQUAL, {"version": -1}),
        ('version("k")="1"', C.VERSION, C.EQUAL, {"version": 1}),
        (r'val("k") = "a \"b\"\xff"', C.VALUE, C.EQUAL, {"value": b'a "b"\xff'}),
        ('  value( "k" )  ==  ""  ', C.VALUE, C.EQUAL, {"value": b""}),
        ('lease("k") = "ff"', C.LEASE, C.EQUAL, {"lease": 255}),
    ):
        assert parse_compare(line) == C(key=b"k", target=target, result=result, **value), line
    assert parse_compare('mod("a b") > "0"').key == b"a b"


def test_a_locale_does_not_change_what_is_written(monkeypatch):
    with monkeypatch.context() as latin_1:
        latin_1.setattr(os, "fsencode", lambda text: text.encode("latin-1", "surrogateescape"))
        latin_1.setattr(os, "fsdecode", lambda data: data.decode("latin-1", "surrogateescape"))
        read = [
            parse_operation(line).request_put
            for line in ("put caf\u00e9 '5 \u20ac'", 'put "caf\u00e9" "5 \u20ac"')
        ]
    assert {(put.key, put.value) for put in read} == {("caf\u00e9".encode(), "5 \u20ac".encode())}


def test_operations_are_parsed():
    get, put, delete = pb.RangeRequest, pb.PutRequest, pb.DeleteRangeRequest
    sorting = {"sort_order": get.DESCEND, "sort_target": get.MOD}
    for line, request in {
        "put a b": put(key=b"a", value=b"b"),
        r'put "a b" "x\n" --prev-kv --lease=ff': put(key=b"a b", value=b"x\n", prev_kv=True, lease=255),
        "put a --ignore-value": put(key=b"a", ignore_value=True),
        "get a": get(key=b"a"),
        "get --prefix a --limit 3 --order DESCEND --sort-by MODIFY": get(
            key=b"a", range_end=b"b", limit=3, **sorting
        ),
        "get a --rev 3 --consistency s --keys-only": get(
            key=b"a", revision=3, serializable=True, keys_only=True
        ),
        "get a c --count-only": get(key=b"a", range_end=b"c", count_only=True),
        "del a --from-key --prev-kv": delete(key=b"a", range_end=b"\0", prev_kv=True),
    }.items():
        operation = parse_operation(line)
        assert getattr(operation, operation.WhichOneof("request")) == request, line


def test_invalid_lines():
    for line, words in {
        "mod(k) > 0": 'malformed comparison: mod(k) > 0: write it as mod("key") > "0"',
        'mod("k") > 0': "malformed comparison",
        "version(“a”) = “0”": "curly quote",
        'version("a") = “0”': "curly quote",
        'version("“a”") = 0': "write it as",
        "nonsense": "malformed comparison: nonsense",
        'size("k") > "0"': "unknown target size",
        'mod("k") ~ "0"': "unknown operator ~",
        'mod("k") > "x"': "the value is not an integer",
        'mod("k") > "9223372036854775808"': "the value is not an integer",
        'lease("k") = "xyz"': "the value is not a lease",
        r'mod("\q") > "0"': "an invalid escape sequence",
    }.items():
        assert words in refusal(BadInput, parse_compare, line)
    for line, words in {
        "foo a": "must start with get, put or del",
        "put a": "put needs KEY and VALUE here",
        "put a b --ignore-value": "put needs KEY and VALUE here",
        "put a 'b": "a quote is not closed",
        "get": "Missing argument 'KEY'",
        "get a --nonsense": "No such option",
        "get a b --prefix": "RANGE_END cannot be used",
        "del": "KEY is missing",
        "get --help": "--help is not available here",
    }.items():
        message = refusal(BadInput, parse_operation, line)
        assert words in message
        assert message.startswith(f"invalid txn request: {line}")


def test_three_sections_with_an_empty_line_after_each():
    txn = read('mod("a") > "0"\nval("b") = "c"\n\nput a 1\nget a\n\ndel a\n\n')
    assert (len(txn.compare), len(txn.success), len(txn.failure)) == (2, 2, 1)
    assert read("\n\n\n") == pb.TxnRequest()
    assert len(read("\nput a 1\n \n\t\n").success) == 1


def test_truncated_input_is_no_transaction():
    for text, section in {
        "": "compares",
        'mod("a") > "0"\n': "compares",
        "\nput a 1\n": "success requests",
        "\nput a 1\n\nput a 2\n": "failure requests",
    }.items():
        assert f"ended within the {section}: each" in refusal(BadInput, read, text)


@pytest.fixture
def filled(server):
    """A server with a=1."""
    server.put(b"a", b"1")
    return server


def test_prints_success_and_the_results(filled):
    result = run("txn", stdin=b'value("a") = "1"\n\nput a 2\nget a\n\nput a 3\n\n')
    assert (result.exit_code, result.stdout) == (0, "SUCCESS\n\nOK\n\na\n2\n")
    result = run("txn", stdin=b'value("a") = "1"\n\nput a 2\n\ndel a --prev-kv\nput b ""\n\n')
    assert (result.exit_code, result.stdout) == (0, "FAILURE\n\n1\na\n2\n\nOK\n")
    assert [kv.value for kv in stored(filled).values()] == [b""]


def test_interactive_mode_prints_a_prompt_for_each_section(filled):
    result = run("txn", "-i", stdin=b"\r\nget a\r\n\r\n\r\n")
    headings = "compares:\nsuccess requests (get, put, del):\nfailure requests (get, put, del):\n"
    assert result.stdout == headings + "SUCCESS\n\na\n1\n"


def test_bytes_that_are_not_utf_8_need_an_escape(filled):
    assert "line 2 is not UTF-8" in run("txn", stdin=b"\nput k \xff\n\n\n").stderr
    assert run("txn", stdin=b'\nput k "\\xff"\nput l "\\xfe"\n\n\n').exit_code == 0
    assert (stored(filled)[b"k"].value, stored(filled)[b"l"].value) == (b"\xff", b"\xfe")


def test_an_invalid_transaction_exits_3_and_does_nothing(filled):
    """The input lacks the third section."""
    refused("txn", stdin=b"\nput a 2\n\n", code=3)
    assert not filled.tap.calls


def test_text_after_the_transaction_prevents_it(server):
    assert "'put b 2'" in refused("txn", stdin="\nput a 1\n\n\n\nput b 2\n", code=3)
    assert not stored(server)
    assert run("txn", stdin="\nput a 1\n\n\n \n\n").output == "SUCCESS\n\nOK\n"


class SlowInput(io.BytesIO):
    """Delivers one line with each read, as a terminal or a slow program does."""

    def read1(self, _size):
        return self.readline()


def test_text_that_arrives_late_prevents_the_transaction(server):
    assert "'get a'" in refused("txn", stdin=SlowInput(b"\n\nput a 1\n\n\nget a"), code=3)
    assert not stored(server)


class OpenPipe(io.BytesIO):
    def read1(self, size):
        piece = super().read1(size)
        assert piece, "this read would wait for the writer"
        return piece


def test_interactive_mode_does_not_wait_for_the_end_of_a_pipe(server):
    assert run("txn", "-i", stdin=OpenPipe(b"\nput a 1\n\n\n\n")).output.endswith("SUCCESS\n\nOK\n")


@pytest.mark.parametrize("rest", [b"get a\n", b"get a"])
def test_interactive_mode_refuses_text_that_arrives_with_the_transaction(server, rest):
    result = run("txn", "-i", stdin=OpenPipe(b"\n\nput a 1\n\n" + rest))
    assert result.exit_code == 3
    assert "'get a'" in result.stderr
    assert not stored(server)


def test_a_terminal_is_not_read_beyond_the_transaction(server, monkeypatch):
    monkeypatch.setattr("click.testing._NamedTextIOWrapper.isatty", lambda _: True, raising=False)
    assert run("txn", stdin=SlowInput(b"\nput a 1\n\n\nget a\n")).output == "SUCCESS\n\nOK\n"
