"""Histories of operations: recording them, and writing and reading them as JSON lines."""

from random import Random

import pytest

from paxos_rsm.checker import Operation, Recorder, read_history, write_history
from paxos_rsm.checker.history import freeze, operation_from_json, operation_to_json, validate
from paxos_rsm.errors import HistoryError
from tests.support.raised import raised

LINE = (
    '{"process": 3, "op": "put", "key": "k1", "input": "a", "output": null, "call": 12.5, "return": 13.25,'
    ' "status": "ok"}'
)

TEXTS = ("", "a", "é \u2028 \U0001f600", '"\\\n\0', "base64")


def drawn_value(rnd, depth=0):
    """Returns a random scalar, tuple or dict that a history file can hold."""
    match rnd.randrange(8 if depth < 2 else 6):
        case 0:
            return rnd.choice([None, True, False])
        case 1 | 2:
            return rnd.choice([0, 1, -5, 2**70])
        case 3:
            return rnd.choice([0.5, 1e-300, 1e300])
        case 4 | 5:
            return rnd.choice(TEXTS)
        case 6:
            return tuple(drawn_value(rnd, depth + 1) for _ in range(rnd.randrange(4)))
    return {name: drawn_value(rnd, depth + 1) for name in rnd.sample(TEXTS[:-1], rnd.randrange(3))}


def test_a_written_history_is_read_back(tmp_path):
    rnd, path = Random(1), tmp_path / "h.jsonl"
    for _ in range(40):
        history = []
        for _ in range(rnd.randrange(6)):
            status, call = rnd.choice(["ok", "fail", "unknown"]), rnd.choice([0, 1.25, 10**12, 1e9])
            return_ = call + rnd.randrange(1000) if status != "unknown" else None
            values = [drawn_value(rnd) for _ in range(3)]
            history.append(Operation(rnd.choice([-1, 2**40, *TEXTS]), "op", *values, call, return_, status))
        assert write_history(history, path) == len(history)
        assert read_history(path) == read_history(path.read_text().splitlines()) == history


def test_blank_lines_are_skipped_and_omitted_fields_are_none():
    expected = Operation(3, "put", "k1", "a", None, 12.5, 13.25, "ok")
    assert read_history(["", LINE, "  \n"]) == [expected]
    assert operation_from_json({"process": "c", "op": "get", "call": 1, "status": "unknown"}) == Operation(
        "c", "get", None, None, None, 1, None, "unknown"
    )


def test_bytes_are_written_as_text_if_they_are_utf8_and_otherwise_as_base64():
    op = Operation(1, "put", b"k", b"v\xc3\xa4", {"kv": (b"\xff\x00", [bytearray(b"a")])}, 0, 1)
    document = operation_to_json(op)
    assert (document["key"], document["input"]) == ("k", "vä")
    assert document["output"] == {"kv": [{"base64": "/wA="}, ["a"]]}
    again = operation_from_json(document)
    assert again.output == {"kv": (b"\xff\x00", ("a",))}


def test_a_malformed_line_is_reported_with_its_number_and_the_reason(tmp_path):
    path = tmp_path / "h.jsonl"
    for line, words in (
        ("nonsense", "not JSON"),
        ("[1, 2]", "not a JSON object"),
        ("[" * 100_000, "not JSON"),
        ('{"op": "get", "call": 1, "status": "ok"}', "'process' is missing"),
        (LINE.replace("return", "returned"), "unknown member 'returned'"),
        (LINE.replace("13.25", "12.25"), "before its call"),
        (LINE.replace("13.25", "null"), "but there is no return time"),
        (LINE.replace("13.25", '"soon"'), "the return is 'soon'"),
        (LINE.replace("12.5", "NaN"), "the call is nan"),
        (LINE.replace("12.5", "true"), "the call is True"),
        (LINE.replace('"ok"', '"okay"'), "it must be ok, fail or unknown"),
        (LINE.replace('"put"', '""'), "it must be the name of an operation"),
        (LINE.replace("3,", "1.5,", 1), "the process is 1.5"),
        (LINE.replace('"a"', '{"base64": "?"}'), "invalid base64"),
    ):
        path.write_text(f"{LINE}\n\n{line}\n")
        refusal = raised(HistoryError, read_history, path)
        assert refusal.startswith(f"{path}, line 3: "), words
        assert words in refusal


def test_reading_a_binary_or_missing_file_raises(tmp_path):
    path = tmp_path / "h.jsonl"
    path.write_bytes(b"\xff\xfe\n")
    with pytest.raises(HistoryError, match="not UTF-8"):
        read_history(path)
    with pytest.raises(OSError, match="No such file"):
        read_history(tmp_path / "none")


def test_unwritable_values_and_a_return_before_the_call_are_refused(tmp_path):
    for value, words in (
        (object(), "JSON does not have"),
        ({"base64": "a"}, "reserved for bytes"),
        ({1: 2}, "must be text"),
        ({"a": 1, b"a": 2}, "all different"),
        (float("nan"), "finite numbers"),
    ):
        history = [Operation(1, "put", "k", value, None, 0, 1)]
        assert words in raised(HistoryError, write_history, history, tmp_path / "h.jsonl"), words
    refusal = raised(HistoryError, validate, Operation(1, "get", "k", None, None, 2, 1))
    assert refusal.startswith("get on 'k' by process 1: it returned at 1, before its call at 2")


def test_the_recorder_stamps_calls_and_returns_and_leaves_open_calls_unknown():
    times = iter(range(100))  # each reading of the clock advances it by 1
    recorder = Recorder(lambda: next(times))
    first = recorder.call(1, "put", "k", "a")
    second, third, fourth = (recorder.call(2, "put", "k", name) for name in "bcd")
    recorder.ok(first, "done")
    recorder.fail(second)
    recorder.unknown(third)
    assert recorder.operations == [
        Operation(1, "put", "k", "a", "done", 0, 4, "ok"),
        Operation(2, "put", "k", "b", None, 1, 5, "fail"),
        Operation(2, "put", "k", "c", None, 2, None, "unknown"),
        Operation(2, "put", "k", "d", None, 3, None, "unknown"),
    ]
    assert fourth.status == "unknown"


def test_frozen_values_are_hashable_and_equal_where_the_values_are():
    rnd = Random(2)
    for _ in range(500):
        one, other = drawn_value(rnd), drawn_value(rnd)
        assert hash(freeze(one)) == hash(freeze(one)), one
        assert (freeze(one) == freeze(other)) == (one == other), (one, other)
    assert freeze([1, {"a": [2]}, bytearray(b"x"), {3}]) == freeze((1, {"a": (2,)}, b"x", frozenset([3])))
