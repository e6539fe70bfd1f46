"""An exception undoes a step of a declared state, with the same outcome on every member."""

import gc
import json
import logging
import sys
import threading
import weakref
from functools import cached_property
from importlib import import_module
from random import Random

import pytest

from paxos_rsm.machines.base import VERSION
from paxos_rsm.machines.slices import Slices, SnapshotAbandoned
from paxos_rsm.services.machine import deadlines, undo_log
from paxos_rsm.services.machine.local_state import Dumper
from paxos_rsm.services.machine.service_machine import local_state_of
from paxos_rsm.services.machine.snapshots import snapshot_of_dump
from paxos_rsm.services.unreplicated.thread_link import MemberAccess, ThreadLink
from tests.support.till import restored
from tests.support.vault import RAISED, START_MS, Vault, VaultLog, call_of

NOT_EXECUTED = "UNAVAILABLE"


class SlowChildren(Dumper):
    """Dumps at once, like a fork, but delivers each dump only at :meth:`finish`."""

    def __init__(self):
        self._may_end = threading.Event()
        self.fails = False
        self.started = 0

    def start(self, dump):
        self.started += 1
        return Slices(self._slices(dump(), self._may_end), lambda: None)

    def _slices(self, dump, may_end):
        may_end.wait()
        if self.fails:
            raise SnapshotAbandoned
        yield dump

    def finish(self):
        may_end, self._may_end = self._may_end, threading.Event()
        may_end.set()
        for thread in threading.enumerate():
            if thread.name == "undo-dump":
                thread.join()


@pytest.fixture
def children(monkeypatch):
    """Makes a dump due after about ten steps, and takes every state for a large one."""
    monkeypatch.setattr(undo_log, "STEPS_BYTES_MIN", 10 * undo_log.STEP_BYTES)
    monkeypatch.setattr(undo_log, "STEPS_PER_DUMP", 0)
    monkeypatch.setattr(undo_log, "SMALL_DUMP_BYTES", 0)
    children = SlowChildren()
    yield children
    children.finish()


def with_dumper(dumper):
    machine = Vault()
    local_state_of(machine).dumper = dumper
    return machine


def errors_of_undo(caplog):
    return [
        each.getMessage() for each in caplog.records if each.levelno == logging.ERROR and not each.exc_info
    ]


# ---- commands ----------------------------------------------------------------------------------------------------


def test_an_exception_changes_nothing_and_the_log_names_the_cost_and_the_remedy(caplog):
    log = VaultLog()
    assert [log.do("move ann bob"), log.do("move ann nobody"), log.do("balances")] == ["70", RAISED, "70 30"]
    raised, undone = caplog.records
    assert raised.exc_info[0] is KeyError
    assert "remain" not in raised.getMessage()
    for word in ("/vault.Vault/Do", " ms", "context.abort"):
        assert word in undone.getMessage()


def test_an_undone_abort_stays_undone_through_a_later_undo():
    log = VaultLog()
    assert [log.do("refuse"), log.do("ruin"), log.machine.count] == ["PERMISSION_DENIED", RAISED, 0]


def test_a_wrong_response_is_undone_too():
    class Forgetful(Vault):
        def Do(self, request, context):
            self.count += 1

    log = VaultLog(Forgetful())
    assert [log.do("any"), log.machine.count] == [RAISED, 0]


def test_earlier_steps_keep_their_times_ids_versions_and_metadata():
    class Gated(Vault):
        code_version, oldest_compatible_version = 2, 1

    log = VaultLog(Vault())
    log.machines = [restored(Gated(), log.machine)]
    for number in range(3):
        log.do("stamp", key=f"key {number}")
        log.do("delay bob")
        log.advance(1000)
        log.time_out(log.machine.announcements({**log.machine.versions, VERSION: number + 1}, None))
    before = log.machine.dump(), log.machine.time_ms, log.machine.cluster_version
    assert len(log.undo_log.steps) == 9
    log.do("ruin")
    assert (log.machine.dump(), log.machine.time_ms, log.machine.cluster_version) == before
    assert log.machine.cluster_version == 2


def test_a_method_outside_the_log_never_sees_the_version_of_a_repeated_step():
    links, versions = [], []

    class Gated(Vault):
        code_version, oldest_compatible_version = 2, 1

        def peek(self, context):
            versions.extend((self.cluster_version, each.cluster_version()) for each in links)

    log = VaultLog(Vault())
    log.machines = [restored(Gated(), log.machine)]
    log.do("peek")
    log.time_out(log.machine.announcements(log.machine.versions, None))
    links.append(ThreadLink(None, MemberAccess(log.machine, None, None)))
    log.do("ruin")
    assert versions == [(1, 2)]


def test_a_failed_step_uses_up_its_microsecond():
    failing, plain = VaultLog(), VaultLog()
    failing.do("ruin")
    plain.do("note")
    for log in (failing, plain):
        log.do("stamp")
    assert failing.machine.stamps == plain.machine.stamps


def test_a_retry_gets_its_first_result_after_an_undo():
    log = VaultLog()
    first = [log.do("note", key="a"), log.do("move ann eve", key="b"), log.do("open eve"), log.do("ruin")]
    assert [log.do("note", key="a"), log.do("move ann eve", key="b")] == first[:2] == ["1", RAISED]
    assert log.do("balances") == "100 0 0"


def test_repeated_steps_write_no_log_lines_but_other_threads_do(caplog):
    class Talking(Vault):
        def say_elsewhere(self, context):
            thread = threading.Thread(target=logging.getLogger("other").warning, args=["elsewhere"])
            thread.start()
            thread.join()

    log = VaultLog(Talking())
    for text in ("say", "say_elsewhere", "ruin", "say"):
        log.do(text)
    assert [caplog.messages.count("said"), caplog.messages.count("elsewhere")] == [2, 2]
    assert local_state_of(log.machine).exceptions.by_path["/vault.Vault/Do"].commands == 1


def test_a_cached_property_forgets_the_objects_of_the_failed_command():
    class Caching(Vault):
        @cached_property
        def first_box(self):
            return self.boxes["ann"]

        def take(self, context):
            self.first_box.cents -= 1

    log = VaultLog(Caching())
    for text in ("take", "ruin", "take"):
        log.do(text)
    assert log.do("balances") == "98 0"


def test_a_command_that_loads_a_dump_is_undone_like_any_other():
    empty = Vault().dump()

    class Resetting(Vault):
        def reset(self, context, *then):
            self.load(empty)
            if then:
                raise KeyError

    log = VaultLog(Resetting())
    for text in ("note", "reset", "note a", "reset fail"):
        log.do(text)
    assert log.machine.notes == ["a"]


def test_a_method_is_undone_once_in_a_slot_and_its_key_stays_free():
    log = VaultLog()
    slot = [
        call_of("Do", "note"),
        call_of("Do", "ruin"),
        call_of("Do", "note", "k"),
        call_of("DoOther", "note"),
    ]
    assert log.share_slot(*slot) == ["1", RAISED, NOT_EXECUTED, "2"]
    assert log.do("note", key="k") == "3"


def test_a_restored_cluster_may_repeat_the_slot_of_an_undo():
    log = VaultLog()
    log.do("ruin")
    restored(log.machine, log.machine)
    log.slot -= 1
    assert log.do("note") == "1"


def test_without_the_undo_the_changes_remain_and_no_command_waits(caplog):
    class Keeping(Vault):
        undo_exceptions = False

    log = VaultLog(Keeping())
    assert log.share_slot(call_of("Do", "move ann eve"), call_of("Do", "balances")) == [RAISED, "70 0"]
    assert "remain" in caplog.text
    assert log.undo_log.dump is None


def test_the_terms_decide_and_not_the_local_code():
    class Keeping(Vault):
        undo_exceptions = False

    class Undoing(Vault):
        code_version, oldest_compatible_version = 2, 1

    log = VaultLog(Keeping())
    log.machines = [restored(Undoing(), log.machine)]
    log.do("move ann eve")
    log.time_out(log.machine.announcements(log.machine.versions, None))
    log.do("move ann eve")
    assert log.do("balances") == "70 0"


def test_a_dropped_machine_is_freed_without_the_collector(caplog):
    caplog.set_level(logging.CRITICAL)  # a record's traceback would hold the machine
    gc.disable()
    try:
        log = VaultLog()
        for text in ("note", "ruin", "note"):
            log.do(text)
        reference = weakref.ref(log.undo_log)
        del log
        assert reference() is None
    finally:
        gc.enable()


# ---- when an undo cannot work ------------------------------------------------------------------------------------


@pytest.mark.parametrize("repeated", ["answers differently", "raises"])
def test_an_undo_never_revises_a_result(caplog, repeated):
    class Counting(Vault):
        unsaved_attributes = ("tickets",)
        tickets = 0

        def draw(self, context):
            self.tickets += 1
            self.notes.append(self.tickets)
            return self.tickets if repeated == "answers differently" else [None, 1][self.tickets]

    log = VaultLog(Counting())
    assert log.do("draw") == "1"
    assert log.share_slot(call_of("Do", "move ann eve"), call_of("Do", "note")) == [RAISED, NOT_EXECUTED]
    assert [log.machine.notes, log.machine.tickets, log.do("balances")] == [[1], 1, "70 0"]
    assert "other results" in errors_of_undo(caplog)[0]
    assert [log.do("move ann eve"), log.do("balances")] == [RAISED, "70 0"]


class Spoiling(Vault):
    def spoil(self, context):
        self.notes.append(object())

    def clean(self, context):
        self.notes = [each for each in self.notes if type(each) is str]


def test_a_state_that_has_become_unsavable_is_still_undone(children):
    log = VaultLog(Spoiling())
    log.do("spoil")
    for _ in range(30):
        log.do("note")
    assert [log.do("ruin"), log.do("balances"), log.do("note")] == [RAISED, "100 0", "32"]


def test_a_state_that_was_never_savable_is_undone_from_the_moment_that_it_is(caplog):
    machine = Spoiling()
    machine.spoil(None)
    log = VaultLog(machine)
    log.do("move ann eve")
    assert "cannot be saved" in errors_of_undo(caplog)[0]
    log.do("clean")
    log.machines.append(restored(Spoiling(), machine))
    assert [log.do("move ann eve"), log.do("balances")] == [RAISED, "70 0"]


# ---- deadlines ---------------------------------------------------------------------------------------------------


def test_a_failed_deadline_is_undone_and_rests_also_after_a_restart(caplog):
    log = VaultLog()
    log.do("delay eve")
    log.advance(100)
    assert log.do("balances") == "100 0"
    log.machines.append(restored(Vault(), log.machine))
    log.do("open eve")
    log.advance(deadlines.REST_MS - 1)
    assert log.do("balances") == "100 0 0"
    log.advance(1)
    assert log.do("balances") == "99 0 1"
    assert caplog.text.count("on_deadline raised") == 1


@pytest.mark.parametrize("settings", [{"undo_exceptions": False}, {"fatal_errors": (KeyError,)}])
def test_a_deadline_that_is_not_undone_stops_the_member(settings):
    log = VaultLog(type("Vault", (Vault,), settings)())
    log.do("delay eve")
    with pytest.raises(KeyError):
        log.advance(100)


# ---- the dump ----------------------------------------------------------------------------------------------------


def test_a_loaded_snapshot_serves_as_the_dump():
    source = VaultLog()
    source.do("note")
    log = VaultLog()
    restored(log.machine, source.machine)
    assert log.undo_log.dump == source.machine.dump()


def test_a_converted_state_is_dumped_afresh():
    def add_note(state):
        state["notes"].append("migrated")
        return state

    class Migrated(Vault):
        code_version = oldest_compatible_version = 2
        migrations = {2: add_note}  # noqa: RUF012

    machine = Migrated()
    machine.restore(snapshot_of_dump(Vault().dump(), 1, START_MS))
    log = VaultLog(machine)
    assert [log.do("ruin"), machine.notes] == [RAISED, ["migrated"]]


def test_a_small_state_keeps_few_steps_without_a_child(children, monkeypatch):
    monkeypatch.setattr(undo_log, "SMALL_DUMP_BYTES", 10_000)
    log = VaultLog(with_dumper(children))
    for _ in range(50):
        log.do("note")
        assert len(log.undo_log.steps) <= 10
    assert children.started == 0


@pytest.mark.parametrize("fails", [False, True])
def test_an_undo_works_before_and_after_a_child_has_ended(children, fails):
    log = VaultLog(with_dumper(children))
    for _ in range(15):
        log.do("note")
    log.do("ruin")
    assert [children.started, len(log.undo_log.steps), log.do("note")] == [1, 15, "16"]
    children.fails = fails
    children.finish()
    log.do("ruin")
    assert len(log.undo_log.steps) == (16 if fails else 6)
    assert log.do("note") == "17"


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux dumps in a child")
@pytest.mark.parametrize("is_savable", [True, False])
def test_a_real_child_makes_the_dump_of_a_large_state(children, monkeypatch, caplog, is_savable):
    machine = Spoiling()
    local_state_of(machine).dumper = import_module("paxos_rsm.services.machine.child_dump").ChildDumper(
        is_declared=True
    )
    log = VaultLog(machine)
    log.do("note" if is_savable else "spoil")
    monkeypatch.setattr(log.undo_log, "dump_here", None)
    for _ in range(11):
        log.do("note")
    children.finish()
    assert [log.do("ruin"), len(log.undo_log.steps)] == [RAISED, 2 if is_savable else 12]
    assert [len(machine.notes), errors_of_undo(caplog)] == [12, []]


def test_a_dump_from_before_a_restore_is_dropped(children):
    log = VaultLog(with_dumper(children))
    for _ in range(15):
        log.do("note")
    restored(log.machine, VaultLog().machine)
    children.finish()
    assert [log.do("ruin"), log.machine.notes] == [RAISED, []]


def test_a_starved_child_does_not_let_the_steps_grow_forever(children, monkeypatch):
    monkeypatch.setattr(undo_log, "OVERDUE_BYTES", 10 * undo_log.STEP_BYTES)
    log = VaultLog(with_dumper(children))
    for _ in range(100):
        log.do("note")
        assert len(log.undo_log.steps) <= 30


def test_an_undo_repeats_only_a_few_slow_commands():
    spent_s = []

    class Slow(Vault):
        def work(self, context):
            spent_s.append(0.05)

    log = VaultLog(Slow())
    local = local_state_of(log.machine)
    local.clock = local.cpu_clock = lambda: sum(spent_s)
    for _ in range(102):
        log.do("work")
    log.do("ruin")
    assert 0 < sum(spent_s[102:]) < 0.3


def test_a_pause_of_the_host_causes_no_dump():
    log = VaultLog()
    local_state_of(log.machine).clock = iter(
        range(1000)
    ).__next__  # each step takes a second, but no CPU time
    for _ in range(10):
        log.do("note")
    assert len(log.undo_log.steps) == 10


def test_a_series_of_undos_soon_repeats_no_steps(children):
    log = VaultLog()
    for text in ["note"] * 4 + ["ruin"] * 3:
        log.do(text)
    assert log.undo_log.steps == []


# ---- the property ------------------------------------------------------------------------------------------------


def draw_call(draw):
    names = ["ann", "bob", "eve", "joe"]
    return draw.choice(
        [
            f"move {draw.choice(names)} {draw.choice(names)} {draw.randrange(50)}",
            f"open {draw.choice(names)}" if draw.random() < 0.1 else "note",
            f"delay {draw.choice(['ann', 'bob'])} {draw.randrange(500)}",
            *("note", "stamp", "refuse", "ruin"),
        ]
    )


def without_stamps(machine):
    state = json.loads(machine.dump())["state"]
    return state | {"stamps": len(state["stamps"])}


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(20))
def test_a_service_that_undoes_equals_one_that_never_got_the_failing_calls(seed, children, caplog):
    """The members of the first one have different undo logs, so they must also have equal times and random values."""
    caplog.set_level(logging.CRITICAL)
    draw = Random(seed)
    failing, spared = VaultLog(Vault(), with_dumper(children), Vault()), VaultLog()
    failures = 0
    for _ in range(150):
        event = draw.random()
        if event < 0.1:
            ms = draw.randrange(300)
            failing.advance(ms)
            spared.advance(ms)
        elif event < 0.15:
            failing.machines[2] = restored(draw.choice([Vault(), failing.machines[2]]), failing.machine)
        elif event < 0.2:
            children.fails = draw.random() < 0.3
            children.finish()
        elif event < 0.25:
            assert failing.ask("note") == RAISED
        else:
            text = draw_call(draw)
            result = failing.do(text)
            if result == RAISED:
                failures += 1
            else:
                assert spared.do(text) == result
        assert without_stamps(failing.machine) == without_stamps(spared.machine)
        assert len({each.digest() for each in failing.machines}) == 1
    assert failures > 5
