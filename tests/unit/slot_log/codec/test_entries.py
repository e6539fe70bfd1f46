"""Encoding and decoding of log entries and configurations."""

from dataclasses import replace
from random import Random

import pytest

from paxos_rsm.errors import ConfigError, UnknownEntry
from paxos_rsm.paxos.membership import Configuration, Member
from paxos_rsm.paxos.quorum import QuorumSizes
from paxos_rsm.paxos.types import NO_BALLOT, Batch, ConfigChange, Noop
from paxos_rsm.slot_log.codec.entries import (
    ballot_from_pb,
    configuration_from_pb,
    configuration_to_pb,
    entry_from_kind,
    entry_from_pb,
    entry_parts,
    entry_to_kind,
    entry_to_pb,
)
from paxos_rsm.v1 import paxos_pb2 as pb
from tests.campaigns.fuzz import values
from tests.support.raised import raised

MEMBERS = tuple(Member(100 + i, i, f"n{i}", f"http://127.0.0.1:{2380 + i}") for i in (1, 2, 3))


def test_round_trip():
    assert ballot_from_pb(pb.SlotEntry(slot=1).ballot) == NO_BALLOT
    rng = Random(1)
    for _ in range(300):
        entry = values.entry(rng)
        assert entry_from_pb(pb.Entry.FromString(entry_to_pb(entry).SerializeToString())) == entry
        kind, data = entry_to_kind(entry)
        copy = entry_from_kind(kind, data)
        assert copy == entry
        # Servers compare the bytes of entries to check rule 1, so the bytes must not depend on the server.
        assert entry_to_kind(copy) == (kind, data)
    assert entry_from_pb(entry_to_pb(Batch(b""))) != Noop()


def test_entries_are_serialized_as_protobuf_does():
    """Logs contain these bytes."""
    rng = Random(1)
    batches = [Batch(b"x" * size) for size in (0, 127, 128, 70_000)]
    for entry in (Noop(), *batches, *(values.entry(rng) for _ in range(50))):
        assert b"".join(entry_parts(entry)) == entry_to_pb(entry).SerializeToString()


def test_an_unknown_kind_stops_the_server():
    for kind in (0, 5, 1000, -1):
        with pytest.raises(UnknownEntry, match=f"kind {kind} .*not skipped"):
            entry_from_kind(kind, b"anything")


def test_an_invalid_configuration_is_refused_in_a_short_message():
    """Two bytes are enough for a member, and the error once named every member (fuzzing)."""
    one = pb.Configuration(phase1_quorum=1, phase2_quorum=1)
    long_names = [pb.Member(incarnation=at, member_id=at, name="n" * 100_000) for at in (1, 2)]
    for refused, reason in (
        (one, "at least one member"),
        (
            configuration_to_pb(Configuration(1, (MEMBERS[0],) * 2, QuorumSizes(2, 2, 1))),
            "share one incarnation",
        ),
        (configuration_to_pb(Configuration(1, MEMBERS, QuorumSizes(3, 1, 1))), "quorum"),
        (pb.Configuration(members=[pb.Member()] * 50_000), "50000 members; the most are 1024"),
        (pb.Configuration(members=long_names, phase1_quorum=2, phase2_quorum=1), "share one name"),
    ):
        refusal = raised(ConfigError, configuration_from_pb, refused)
        assert reason in refusal
        assert len(refusal) <= 500
    # Protobuf's DecodeError was once raised here (fuzzing).
    refusal = raised(ConfigError, entry_from_kind, int(pb.ENTRY_KIND_CONFIG), b"\xff\xff\xff")
    assert refusal == "3 bytes are not a valid Configuration"


def test_a_later_configuration_is_of_a_kind_that_an_older_version_does_not_count():
    first = Configuration(7, (Member(1, 101, "n1", "http://n1"),), QuorumSizes.majority(1))
    learner = Member(0, 102, "", "http://n2", learner=True, promote=True)
    for later in (
        replace(first, members=(*first.members, learner)),
        replace(first, removed=(9,)),
        replace(first, changes=(1 << 63,)),
    ):
        kind, data = entry_to_kind(ConfigChange(later))
        assert kind == pb.ENTRY_KIND_CHANGED_CONFIG
        assert entry_from_kind(kind, data) == ConfigChange(later)
    assert entry_to_kind(ConfigChange(first))[0] == pb.ENTRY_KIND_CONFIG
