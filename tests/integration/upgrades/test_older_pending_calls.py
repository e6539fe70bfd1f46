"""A service keeps the times, random values, pending calls and values as text that a release has stored."""

import json

import pytest

from paxos_rsm.services.machine.snapshots import split_snapshot
from paxos_rsm.testing.inspection.saved_state import read_backup_at
from paxos_rsm.v1.servicer_pb2 import ServiceTerms
from tests.compatibility.record_format_3 import FORMAT_3_ARCHIVE, call, calls_in, record_format_3, state_of
from tests.compatibility.service_format_3 import ADDRESSES, MACHINE, ROADS_ARE_OPEN
from tests.integration.command_line import restore
from tests.integration.upgrades.archives import archives
from tests.integration.upgrades.older_clusters import in_utc, started
from tests.integration.waiting import eventually

data = archives(FORMAT_3_ARCHIVE, record_format_3)

LETTERS = "snapshot", "log"


def test_the_terms_have_format_3_or_a_later_one(data):
    head, _ = split_snapshot(read_backup_at(data / "backup").slices)
    terms = ServiceTerms.FromString(head.terms)
    assert terms.format >= 3
    assert terms.program
    assert terms.undo_exceptions
    assert head.seed


def check_unchanged(cluster, recorded):
    """Checks what does not depend on the time since the recording."""
    state = state_of(cluster)
    for name in ("addresses", "stamps", "note", "shred", "bounce", "lose", "mislay"):
        assert state[name] == recorded[name] != {}, name
    assert state["rounds"][: len(recorded["rounds"])] == recorded["rounds"] != []
    assert len(state["stamps"]) == 3 * len(LETTERS)
    for letter in LETTERS:
        assert call(cluster, "GetAddresses", letter) == list(map(repr, ADDRESSES))
        assert state["bounce"][letter]["error"] == "ConnectionError"
        assert state["lose"][letter]["running"]
        assert state["jam"][letter]["args"] == {"name": letter}
        assert state["jam"][letter]["attempts"] >= recorded["jam"][letter]["attempts"]
    assert [each["cancelled"] for each in calls_in(state["mislay"])] == [True] * len(LETTERS)
    assert any("turn" in each for each in calls_in(state["shred"]))
    assert [each["every"] for each in calls_in(state["sweep"])] == ["0 3 * * * Europe/Berlin"]


def check_calls_continue(cluster, recorded):
    eventually(lambda: len(state_of(cluster)["delivered"]) == len(LETTERS), "further attempts")
    delivered = state_of(cluster)["delivered"]
    assert delivered == {letter: recorded["deliver"][letter]["id"]["value"] for letter in LETTERS}

    rounds = state_of(cluster)["rounds"]
    eventually(lambda: state_of(cluster)["rounds"] != rounds, "further round")

    for letter in LETTERS:
        call(cluster, "Hurry", letter)
    eventually(lambda: "note" not in state_of(cluster), "reminders")
    reminders = state_of(cluster)["stamps"][len(recorded["stamps"]) :]
    assert [each.split()[:3] for each in reminders] == [[letter, "is", "reminded"] for letter in LETTERS]


@pytest.mark.parametrize("source", ["directory", "backup"])
def test_the_state_is_the_same_and_its_calls_continue(new_cluster, data, source):
    directory = data / "service" if source == "directory" else None
    cluster = new_cluster(1, directory=directory, machine=MACHINE)
    cluster["n1"].environment |= {ROADS_ARE_OPEN: "1"}
    if source == "directory":
        started(cluster)
    else:
        restore(cluster, cluster["n1"], data / "backup", "--tasks", "run")
        in_utc(cluster).start()
    recorded = json.loads((data / "state.json").read_bytes())["state"]
    check_unchanged(cluster, recorded)
    check_calls_continue(cluster, recorded)
