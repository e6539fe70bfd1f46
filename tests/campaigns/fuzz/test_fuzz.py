"""A part of the fuzzing for `make test-slow`, and proof that it finds bugs."""

import re
from collections import Counter
from random import Random

import pytest

from paxos_rsm.slot_log.codec.messages import MalformedMessage
from paxos_rsm.store.machine.types import Put
from tests.campaigns.fuzz import mutate, targets_calls
from tests.campaigns.fuzz.runner import Failure, check, run_chunk, shrunk
from tests.campaigns.fuzz.target import Answered, Target, require
from tests.campaigns.fuzz.targets import TARGETS
from tests.support.forms import long_only, short_or_long

INPUTS = short_or_long(180, 250)
SLOW = {"recovery": 100, "applied-slot": 100}


@pytest.mark.parametrize("name", [name for name in TARGETS if name != "calls"])
def test_mutated_inputs(name):
    """The inputs are the same in every run. ``python -m tests.campaigns.fuzz`` tries others."""
    report = run_chunk(TARGETS[name], 0, 0, SLOW.get(name, INPUTS))
    assert report.failure is None, f"{report.failure}"
    assert report.outcomes["accepted"] > 10, f"nearly all inputs are refused: {report.outcomes}"
    assert sum(report.outcomes.values()) - report.outcomes["accepted"] > 10, (
        f"nearly all inputs are accepted: {report.outcomes}"
    )


def test_whole_calls():
    rng, target = Random(0), TARGETS["calls"]
    outcomes = sum((target.decode(target.make(rng)[1]) for _ in range(short_or_long(6, 12))), Counter())
    assert len({method for method, code in outcomes if code is None}) > 25, outcomes
    assert len({method for method, code in outcomes if code is not None}) > 25, outcomes


@long_only
@pytest.mark.parametrize("name", [name for name, target in TARGETS.items() if target.blows_up])
def test_lists_without_an_end(name):
    """Thirty thousand elements instead of a few. The memory must stay proportional to the input."""
    target = TARGETS[name]
    rng = Random(5)
    for _ in range(2):
        data = mutate.blown(rng, target.make(rng)[1])
        check(target, data if target.mend is None else target.mend(data), weigh=True)


# ---- the fuzzing itself --------------------------------------------------------------------------------------


def planted(bug, errors=()):
    return Target("planted", lambda rng: (None, rng.randbytes(20)), bug, errors, is_proto=False)


def raises_key_error(data):
    if b"\xff" in data:
        raise KeyError("escaped")


def takes_memory(data):
    return len(bytes(len(data) << 18))  # allocated, but never used


def says_too_much(data):
    raise MalformedMessage(f"{data!r}" * 2_000)


def loses_the_end(data):
    require(not data.endswith(b"\1"), "an accepted input breaks a promise")
    return data


@pytest.mark.parametrize(
    ("bug", "said"),
    [
        (raises_key_error, "KeyError: 'escaped'"),
        (takes_memory, "bytes of memory"),
        (says_too_much, "characters"),
        (loses_the_end, "breaks a promise"),
    ],
)
def test_a_planted_bug_is_found(bug, said):
    failure = run_chunk(
        planted(bug, (MalformedMessage,)), 1, 0, 300 if bug is takes_memory else 2_000
    ).failure
    assert said in failure.error


def careless_put(kind, data, at, size):
    """The fast path without its checks."""
    value_at = at + 4 + data[at + 1]
    return Put(data[at + 2 : value_at - 2], data[value_at:])


@pytest.mark.parametrize(
    ("name", "where", "instead", "said"),
    [
        (
            "recovery",
            "slot_log.wal.log_records.RecordFormat.damage",
            lambda *_: None,
            "are lost without an error",
        ),
        (
            "recovery",
            "slot_log.wal.log_records.RecordFormat.loss",
            lambda *_: None,
            "are lost without an error",
        ),
        ("recovery", "slot_log.wal.recovery.SEAL_BYTES", 0, "without an error"),
        ("entry", "slot_log.codec.entries.DECODE_ERRORS", KeyError, "DecodeError"),
        ("kv-command", "store.codec._plain_operation", careless_put, "the two ways of decoding differ"),
        (
            "peer-pieces",
            "slot_log.transport.peer_frames.Assembler.add",
            lambda self, piece: self._parts.append(piece.data),
            "came back",
        ),
        ("session-frame", "slot_log.codec.frames.DECODE_ERRORS", KeyError, "DecodeError"),
    ],
)
def test_a_bug_planted_in_a_decoder_is_found(name, where, instead, said, monkeypatch):
    monkeypatch.setattr(f"paxos_rsm.{where}", instead)
    failure = next(
        (found for chunk in range(8) if (found := run_chunk(TARGETS[name], 1, chunk, 500).failure)), None
    )
    assert re.search(said, failure.error)


def careless_parse(kind, data):
    return kind.FromString(data)


@pytest.mark.parametrize(
    ("method", "where", "instead", "said"),
    [
        ("Watch/Watch", "server.etcd.watch.watch_service.parse", careless_parse, "DecodeError"),
        (
            "Watch/Watch",
            "server.etcd.watch.watch_service._WatchCall._forget",
            lambda *_: None,
            "still stored|not exist",
        ),
        ("Lease/LeaseKeepAlive", "server.etcd.keep_alives.parse", careless_parse, "DecodeError"),
        ("Auth/RoleAdd", "calls.methods.parse", careless_parse, "DecodeError"),
    ],
)
def test_a_bug_planted_in_a_service_is_found(method, where, instead, said, monkeypatch):
    monkeypatch.setattr(f"paxos_rsm.{where}", instead)
    monkeypatch.setattr(targets_calls, "WEIGHTS", [name == method for name in targets_calls.METHODS])
    monkeypatch.setattr(targets_calls, "STEPS", 10)
    assert re.search(said, run_chunk(TARGETS["calls"], 1, 0, 500).failure.error)


def test_a_failing_input_is_made_short():
    data = bytes(50) + b"\xff" + bytes(50)
    failure = run_chunk(planted(raises_key_error), 1, 0, 2_000).failure
    short = shrunk(planted(raises_key_error), Failure("planted", data, failure.error, failure.where))
    assert short.data == b"\xff"


def test_a_value_that_does_not_come_back_is_found():
    target = Target("planted", lambda rng: (b"as it was", b"as it was"), bytes.upper)
    failure = run_chunk(target, 1, 0, 10).failure
    assert "came back as another" in failure.error


def test_a_seed_gives_the_same_inputs():
    seen = [[], []]
    for tried in seen:
        run_chunk(planted(tried.append), 7, 3, 100)
    assert seen[0] == seen[1]
    run_chunk(planted(seen[1].append), 8, 3, 100)
    assert seen[1][100:] != seen[0]


def test_a_refusal_by_value_is_counted_by_its_name():
    def refuse(_data):
        raise Answered("None")

    assert run_chunk(planted(refuse), 1, 0, 100).outcomes == {"None": 100}


# ---- edits of fields -----------------------------------------------------------------------------------------


def test_fields_are_read_and_written_back():
    data = TARGETS["peer-message"].make(Random(3))[1]
    fields = mutate.fields_of(data)
    assert fields is not None
    assert mutate.join_fields(fields) == data


def test_bytes_that_are_no_message_have_no_fields():
    for data in (b"\x0a\x05abc", b"\x00\x01", b"\x0b", b"\x80" * 11, b"\x09\1\2"):
        assert mutate.fields_of(data) is None


def test_edited_fields_keep_the_lengths_around_them_right():
    rng = Random(1)
    target = TARGETS["peer-message"]
    edited = [mutate.edit_fields(rng, target.make(rng)[1], target.make(rng)[1]) for _ in range(200)]
    readable = [data for data in edited if mutate.fields_of(data) is not None]
    assert len(readable) > 190
