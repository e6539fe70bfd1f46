"""An effect that does not fit an object's state stops only that object."""

import json
from unittest import mock

import pytest

from paxos_rsm.errors import CommandFailed
from paxos_rsm.machines.base import Timeout
from paxos_rsm.machines.kv.types import Put
from paxos_rsm.objects.codec.scalars import MissingZone
from paxos_rsm.objects.machine.operations import DELETE, DUMP, load_calls
from tests.unit.objects.machine.stores import (
    Shelf,
    addressed,
    new_store,
    request,
    restarted,
    result,
    transaction,
)
from tests.unit.objects.rounds import AT, effects_of, execute, forms_begun, time_out


@pytest.fixture(params=["shelf", "shelves/a"])
def name(request):
    return request.param


def lead(leader, follower, *commands):
    """Applies commands on both stores, which must give the same answers."""
    effects = effects_of(leader, commands)
    answers = leader.apply_effects(None, commands, effects, AT)
    assert follower.apply_effects(None, commands, effects, AT) == answers
    assert len(answers) == len(commands)


@pytest.fixture
def stores(name):
    """A healthy store, and one that had lost a row when an effect changed ``count`` and then that row."""
    healthy, damaged = new_store(), new_store()
    lead(healthy, damaged, request(name, "add", "top"), request(name, "add_later", "low"))
    owner = damaged.objects["shelf"] if name == "shelf" else damaged.objects["shelves/"]._objects["a"]
    owner.object.rows.content.clear()
    lead(healthy, damaged, request(name, "add", "top"))
    return healthy, damaged


def dump(store, name):
    return store.query(addressed(name, DUMP))[1:].decode()


def test_only_the_calls_of_that_object_fail_even_after_a_restart(stores, name):
    store = restarted(stores[1])
    *refused, other = execute(store, [*[request(name, "add", "low")] * 2, request("shelves/b", "add", "low")])
    for answer in (*refused, store.query(request(name, "total"))):
        with pytest.raises(CommandFailed, match=f"{name} is quarantined"):
            result(answer)
    assert result(other) == 1


def test_keys_and_answers_follow_the_log_while_the_object_keeps_its_last_whole_state(stores, name):
    healthy, damaged = stores
    lead(healthy, damaged, transaction([request(name, "add", "low")] * 2, Put(b"key")))
    assert len(damaged) == 1
    assert json.loads(dump(damaged, name))["state"] == {"count": 1, "rows": {}}


def test_every_digest_shows_the_quarantine(stores):
    healthy, damaged = stores
    for _ in range(2):
        assert healthy.running_digest() != damaged.running_digest()


def test_a_timer_waits_until_a_load_has_repaired_the_object(stores, name):
    store = stores[1]
    timeouts = [Timeout(each.timer, each.armed) for each in store.take_timers()]
    time_out(store, timeouts)
    execute(store, [addressed(name, call) for call in load_calls(dump(store, name))])
    assert result(store.query(request(name, "total"))) == 1
    time_out(store, timeouts)
    assert result(store.query(request(name, "total"))) == 2


def test_a_deleted_object_starts_again(stores, name):
    store, add = stores[1], [request(name, "add", "top")]
    execute(store, [addressed(name, DELETE)])
    effects_of(store, add)  # makes the leader create it
    assert result(*execute(forms_begun(store), add)) == 1


def test_a_lack_of_memory_is_no_reason(monkeypatch, name):
    def apply_patches(*_):
        raise MemoryError

    monkeypatch.setattr("paxos_rsm.objects.machine.object_machine.apply_patches", apply_patches)
    with pytest.raises(MemoryError):
        execute(new_store(), [request(name, "add", "top")])


class Deployed(Shelf):
    sold: int = 0


@pytest.mark.parametrize(("cls", "error"), [(Deployed, NameError("a bug")), (Shelf, MissingZone("a zone"))])
def test_a_bug_in_a_new_class_or_a_missing_time_zone_stops_the_server_instead(cls, error):
    leader = new_store()
    follower = restarted(leader, cls)
    with (
        mock.patch.object(follower.objects["shelf"], "_patch", side_effect=[error, None]),
        pytest.raises(type(error)),
    ):
        lead(leader, follower, request("shelf", "add", "top"))
    assert not follower.objects["shelf"].quarantined
