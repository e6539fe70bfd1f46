"""A service's data in format 4 opens with the same state, whichever release has stored it."""

import json
import shutil

import grpc
import pytest

from paxos_rsm.services.machine.snapshots import split_snapshot
from paxos_rsm.testing.inspection.saved_state import read_backup_at
from paxos_rsm.v1.servicer_pb2 import ServiceTerms
from tests.compatibility.record_format_3 import state_of
from tests.compatibility.record_format_4 import FORMAT_4_ARCHIVE, call, record_format_4
from tests.compatibility.service_format_4 import MACHINE
from tests.integration.upgrades.archives import archives
from tests.integration.upgrades.older_clusters import restored, started

data = archives(FORMAT_4_ARCHIVE, record_format_4)

ORDERS = ["-1 2.5 8 1024", "BLUE GREEN RED", "b c a", "a b c", "coal rice salt tea wine"]


@pytest.fixture
def recorded(data):
    return json.loads((data / "state.json").read_bytes())["state"]


def test_the_terms_have_format_4_or_a_later_one(data):
    head, _ = split_snapshot(read_backup_at(data / "backup").slices)
    terms = ServiceTerms.FromString(head.terms)
    assert terms.format >= 4
    assert terms.undo_aborts
    assert terms.kept_aborts == ["Knock"]


def test_the_recording_shows_each_rule(recorded):
    assert recorded["attempts"] == ["snapshot knocks", "log knocks"]
    assert recorded["berths"] == {
        "snapshot": {"$": "Berth", "name": "east", "fee": 25},
        "log": {"$": "Berth", "name": "inner", "fee": 25},
    }
    assert recorded["free"]["value"] == ["north", "outer"]
    assert recorded["orders"]["log"][:-1] == ["north outer south", *ORDERS]
    assert {name: each["restarts"] for name, each in recorded["lose"].items()} == {"snapshot": 2, "log": 1}


def check_timeouts(found, recorded):
    """The time since the recording counts as one more outage, if it is long enough."""
    assert found.keys() == recorded.keys()
    for name, before in recorded.items():
        due_ms = found[name]["due_ms"]
        assert due_ms >= before["due_ms"]
        restarts = before["restarts"] + (1 if due_ms > before["due_ms"] else 0)
        assert found[name] == before | {"due_ms": due_ms, "restarts": restarts}


@pytest.mark.parametrize("source", ["whole log", "snapshot and log", "backup"])
def test_the_state_is_the_same_and_its_rules_continue(new_cluster, data, recorded, tmp_path, source):
    if source == "backup":
        cluster = restored(new_cluster(1, machine=MACHINE), data / "backup")
    else:
        directory = shutil.copytree(data / "service", tmp_path / "service")
        if source == "whole log":  # only its first terms have the first state
            for snapshot in directory.glob("n1/snapshots/*"):
                snapshot.unlink()
        cluster = started(new_cluster(1, directory=directory, machine=MACHINE))
    state = state_of(cluster)
    check_timeouts(state.pop("lose"), recorded.pop("lose"))
    assert state == recorded

    assert call(cluster, "Moor", "new")[:-1] == [recorded["key"], "outer", *ORDERS]
    for method in ("Smuggle", "Knock"):
        with pytest.raises(grpc.RpcError):
            call(cluster, method, "new")
    assert state_of(cluster)["attempts"] == [*recorded["attempts"], "new knocks"]
