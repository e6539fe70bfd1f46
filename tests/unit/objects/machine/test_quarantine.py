"""An effect that does not fit an object's state stops only that object."""

import json
from unittest import mock

import pytest

from paxos_rsm.errors import CommandFailed
from paxos_rsm.machines.base import Timeout
from paxos_rsm.objects.codec.node import NotAgreed
from paxos_rsm.objects.codec.scalars import MissingZone
from paxos_rsm.objects.machine.operations import DELETE, DUMP, load_calls
from paxos_rsm.objects.state.containers import ENCODE
from paxos_rsm.objects.state.effects import Effect, Patch, apply_patches
from paxos_rsm.objects.state.journal import Mutation
from paxos_rsm.store.machine.types import Put
from tests.unit.objects.machine.buggy_class import BUG, Sales
from tests.unit.objects.machine.stores import (
    Shelf,
    addressed,
    empty_store,
    new_store,
    request,
    restarted,
    result,
    transaction,
)
from tests.unit.objects.rounds import AT, effects_of, execute, forms_begun, recorded, time_out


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
    owner = damaged.objects["shelf"] if name == "shelf" else damaged.objects["shelves/"].stored.entries["a"]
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


def follower_after(error, cls):
    """Returns a store in which one effect has raised an error."""
    leader = new_store()
    follower = restarted(leader, cls)
    with mock.patch.object(follower.objects["shelf"], "_patch", side_effect=[error, None]):
        lead(leader, follower, request("shelf", "add", "top"))
    return follower


def test_a_bug_in_a_new_class_stops_the_server_instead():
    with pytest.raises(NameError):
        follower_after(NameError("a bug"), Deployed)


@pytest.mark.parametrize("cls", [Shelf, Deployed])
def test_a_missing_time_zone_stops_only_the_object_and_loses_nothing(cls):
    follower = restarted(follower_after(MissingZone("a zone"), cls), cls)
    assert follower.objects["shelf"].quarantined
    assert count_in(follower, "shelf") == 1


# ---- a bug in the class, which is fixed later ------------------------------------------------------------


class WiderSales(Sales):
    count: int | None = 0


def count_in(store, name):
    return json.loads(dump(store, name))["state"]["count"]


@pytest.fixture
def replayed(name, monkeypatch):
    """A healthy store, and one that has replayed its log with a bug. The bug is still there."""
    healthy, buggy = (forms_begun(empty_store(Sales)) for _ in range(2))
    undone = transaction([request(name, "add", "undone"), request(name, "drop", "no such method")])
    later = [request(each, "add_later", "d") for each in (name, "shelves/b")]
    for command in [*(request(name, "add", row) for row in "abc"), undone, *later]:
        monkeypatch.setenv(BUG, "")
        effects = effects_of(healthy, [command])
        answers = healthy.apply_effects(None, [command], effects, AT)
        monkeypatch.setenv(BUG, "b")
        assert buggy.apply_effects(None, [command], effects, AT) == answers
    return healthy, buggy


@pytest.mark.parametrize("is_whole_folder", [False, True])
def test_a_dump_and_a_load_recover_all_calls_after_the_fix(replayed, name, monkeypatch, is_whole_folder):
    store = restarted(replayed[1], Sales)
    assert count_in(store, name) == 1
    monkeypatch.delenv(BUG)
    before, dumped = b"".join(store.snapshot()), name.removesuffix("a") if is_whole_folder else name
    text = dump(store, dumped)
    assert b"".join(store.snapshot()) == before

    execute(store, [addressed(dumped, call) for call in load_calls(text)])
    time_out(store, list({Timeout(each.timer, each.armed) for each in store.take_timers()}))
    assert count_in(store, name) == 4
    assert result(*execute(store, [request(name, "add", "e")])) == 5


def test_a_deployment_waits_for_the_repair(replayed, name, monkeypatch):
    store = forms_begun(restarted(replayed[1], WiderSales))
    monkeypatch.delenv(BUG)
    assert count_in(store, name) == 3


def test_the_form_of_a_healthy_leader_keeps_the_missed_calls(replayed, name, monkeypatch):
    monkeypatch.delenv(BUG)
    leader, follower = (restarted(each, WiderSales) for each in replayed)
    notices = leader.announcements(leader.versions, lambda: dict.fromkeys(leader.versions, ()))
    for store in (leader, follower):
        store.time_out(notices, AT)
    lead(leader, follower, request(name, "add", "e"))
    assert dump(follower, name) == dump(leader, name)


@pytest.mark.parametrize("is_leader_healthy", [False, True])
def test_a_load_gives_the_same_timers_with_and_without_the_quarantine(
    replayed, name, monkeypatch, is_leader_healthy
):
    """A later replay of the log may or may not hit the bug."""
    healthy, buggy = replayed
    text = dump(buggy, name)
    monkeypatch.delenv(BUG)
    stores = (healthy, buggy) if is_leader_healthy else (buggy, healthy)
    lead(*stores, *(addressed(name, call) for call in load_calls(text)))
    assert healthy.digest() == buggy.digest()
    assert len({sum(each.timer_count() for each in store.objects.values()) for store in stores}) == 1


# ---- exceptions while an effect is undone or computed ------------------------------------------------------


def test_an_insert_past_the_end_applies_and_can_be_undone():
    store = new_store()
    execute(store, [request("shelf", "add", "top")])
    shelf, insert = store.objects["shelf"], (Mutation.INSERT, 5, ENCODE([7]))
    for steps in ([insert], [insert, (Mutation.SET, 5, ENCODE([8]))]):
        assert not shelf.quarantined
        shelf.apply_effect(Effect(b"", [Patch([b"rows", ENCODE(["top"])], steps)], []).encoded(), AT)
        assert shelf.object.rows == {"top": [1, 7]}
    assert shelf.quarantined


@pytest.mark.parametrize("error", [KeyError, NotAgreed])
def test_an_exception_of_the_undo_stops_only_the_object(monkeypatch, name, error):
    store = new_store()
    execute(store, [request(name, "add", "top")])

    def fail(state, *arguments):
        apply_patches(state, *arguments)
        state["_journal"].record([].pop)
        raise error

    monkeypatch.setattr("paxos_rsm.objects.machine.object_machine.apply_patches", fail)
    execute(store, [request(name, "add", "top")])
    with pytest.raises(CommandFailed, match="quarantined"):
        result(store.query(request(name, "total")))
    assert count_in(store, name) == 1


def test_two_objects_with_the_same_timer_can_be_deleted():
    store, names = new_store(), ["shelves/a", "shelves/b"]
    folder = store.objects["shelves/"]
    [effect] = recorded(store, [request("shelves/a", "add_later", "top")])
    for effect.name in "ab":
        folder.apply_effect(effect.encoded(), AT)
    assert folder.size()[0] == 2
    for each in names:
        execute(store, [addressed(each, DELETE)])
    assert (folder.size()[0], folder.timer_count(), folder.quarantined) == (0, 0, {})


@pytest.mark.parametrize("error", [KeyError, NotAgreed])
def test_an_exception_of_the_executor_fails_only_its_call(monkeypatch, error):
    store = new_store()
    monkeypatch.setattr(store.objects["shelf"], "compute_batch", mock.Mock(side_effect=error))
    first, second = execute(store, [request("shelf", "add", "top")] * 2)
    with pytest.raises(CommandFailed, match=error.__name__):
        result(first)
    assert result(second) == 1
