"""Scheduled commands take effect exactly once, in the order of their times, on every member."""

import gc
import weakref
from datetime import UTC, datetime
from random import Random

import pytest

from paxos_rsm.grpcio import scheduled
from paxos_rsm.machines.base import CLOCK, RAISED_IN, Position, Timeout
from paxos_rsm.services.machine.scheduling.due_commands import BATCH_CALLS
from paxos_rsm.services.machine.service_machine import local_state_of, parts_of
from tests.support.planner import Planner, PlannerLog
from tests.support.till import restored
from tests.support.vault import RAISED, START_MS, VaultLog


@pytest.fixture
def log():
    return PlannerLog()


def undos(caplog):
    """Returns the number on each of the two machines."""
    return sum("undoing" in each.getMessage() for each in caplog.records) // 2


def error_in(caplog):
    return next(each.exc_info[1] for each in caplog.records if each.exc_info)


def test_calls_run_by_time_and_then_in_the_order_in_which_they_were_scheduled(log):
    log.do("self.note.schedule('c', after=2), self.run.schedule('self.note(\"a\")', after=1)")
    log.do("self.note.schedule('b', after=1)")
    assert [each.due_ms for each in log.machine.take_timers()] == [START_MS + 1000]
    log.advance(999)
    assert log.seen == []
    log.advance(5000)
    log.advance(5000)
    assert (log.seen, log.machine.take_timers()) == (["a", "b", "c"], ())
    assert b'"note":{' not in log.machine.dump()


@pytest.mark.parametrize(
    ("when", "delay_ms"),
    [
        ("after=-5", 0),
        ("after=__import__('datetime').timedelta(minutes=1)", 60_000),
        ("at=logged.now().replace(year=2001)", 0),
        ("at=logged.now().replace(microsecond=1500)", 2),
        ("at=logged.now().replace(microsecond=1000), after=1", 1000),
    ],
)
def test_the_time_of_a_call(log, when, delay_ms):
    log.do(f"self.stamp.schedule({when}, key='k')")
    assert log.pending("stamp")["k"]["due_ms"] == START_MS + delay_ms


def test_an_endless_delay_can_be_saved(log):
    log.do("self.stamp.schedule(after=float('inf'), key='k')")
    assert datetime.fromtimestamp(log.pending("stamp")["k"]["due_ms"] // 1000, UTC).year == 9999


def test_each_call_has_its_own_time_and_random_values(log):
    log.do("self.stamp.schedule(), self.stamp.schedule()")
    log.advance(0)
    assert len(set(" ".join(log.seen).split())) == 6


def test_a_call_that_runs_twice_at_one_position_gets_other_ids():
    log = VaultLog(Planner())
    for _ in range(2):
        log.do("self.stamp.schedule(key='k')")
        log.machine.time_out([Timeout(CLOCK, START_MS)], Position(9, 0))
    assert len({each.split()[-1] for each in log.machine.seen}) == 2


def test_one_logged_time_runs_a_batch_and_asks_for_the_next_time(log):
    log.do(f"[self.note.schedule(str(n)) for self in [self] for n in range({BATCH_CALLS + 1})]")
    log.advance(0)
    assert len(log.seen) == BATCH_CALLS
    assert [each.due_ms for each in log.machine.take_timers()] == [START_MS + 1]
    log.advance(1)
    assert log.seen == [str(number) for number in range(BATCH_CALLS + 1)]


def test_a_call_that_a_call_schedules_waits_for_the_next_logged_time(log):
    log.do("self.run.schedule('self.note.schedule(\"next\")')")
    log.advance(0)
    assert log.seen == []
    log.advance(0)
    assert log.seen == ["next"]


def test_arguments_are_copied(log):
    log.do("(lambda self, boxes: (self.empty.schedule(boxes), boxes.clear()))(self, [Box(7)])")
    log.advance(0)
    assert log.seen == ["7"]


def test_a_key_moves_and_cancels_one_call_of_one_method(log):
    log.do("self.note.schedule('a', key=('k', 1)), self.stamp.schedule(key=('k', 1))")
    log.do("self.note.schedule('a', after=5, key=('k', 1))")
    assert log.do("self.stamp.cancel(('k', 1)), self.stamp.cancel(('k', 1))") == "(True, False)"
    for passed_ms in (2000, 2000, 999):  # a longer gap would be an outage
        log.advance(passed_ms)
    assert log.seen == []
    log.advance(1)
    assert (log.seen, log.do("self.note.cancel(('k', 1))")) == (["a"], "False")


def test_an_earlier_call_of_a_batch_can_cancel_or_move_a_later_one(log):
    log.do("self.run.schedule('self.note.cancel(1), self.note.schedule(\"moved\", after=1, key=2)')")
    log.do("self.note.schedule('cancelled', key=1), self.note.schedule('moved', key=2)")
    log.advance(0)
    assert log.seen == []
    log.advance(1000)
    assert log.seen == ["moved"]


@pytest.mark.parametrize(
    ("expression", "error", "word"),
    [
        ("self.note.schedule('other', key='k')", ValueError, "cancel"),
        ("self.note.schedule()", TypeError, "text"),
        ("self.note.schedule('a', 'b')", TypeError, "text"),
        ("self.note.schedule(lambda: 1)", TypeError, "self.note"),
        ("self.note.schedule('a', key=[1])", TypeError, "immutable"),
        ("self.note.schedule('a', key=float('nan'))", TypeError, "immutable"),
        ("self.note.schedule('a', after='5')", TypeError, "seconds"),
        ("self.note.schedule('a', at=logged.now().replace(tzinfo=None))", TypeError, "time zone"),
        ("self.note.schedule('a', at=time.time())", TypeError, "datetime"),
        ("self.send('a')", TypeError, "schedule"),
        ("setattr(self, 'note', {})", AttributeError, "method"),
    ],
)
def test_a_mistake_fails_its_command_and_changes_no_call(log, caplog, expression, error, word):
    log.do("self.note.schedule('first', key='k')")
    assert log.do(f"self.note.schedule('undone'), {expression}") == RAISED
    assert type(error_in(caplog)) is error
    assert word in str(error_in(caplog))
    log.advance(0)
    assert log.seen == ["first"]


@pytest.mark.parametrize("expression", ["self.note.schedule('a')", "self.note.cancel('k')"])
def test_only_a_command_changes_the_calls(log, caplog, expression):
    log.do("self.note.schedule('first', key='k')")
    assert log.ask(expression) == RAISED
    assert "only a command" in str(error_in(caplog))
    with pytest.raises(TypeError, match="only a command"):
        eval(expression, {"self": log.machine})
    assert list(log.pending("note")) == ["k"]


def test_the_undo_of_a_command_keeps_what_it_has_cancelled_and_repeats_no_call(log):
    log.do("self.stamp.schedule(), self.note.schedule('later', after=1, key='k')")
    log.advance(0)
    before = log.machine.dump()
    log.machines[1] = restored(Planner(), log.machine)
    assert log.do("self.note.cancel('k'), 1 / 0") == RAISED
    assert log.machine.dump() == before
    log.advance(1000)
    assert log.seen[1:] == ["later"]


# ---- exceptions --------------------------------------------------------------------------------------------------


def test_the_failures_of_a_batch_share_two_undos_and_tracebacks(log, caplog):
    log.do(
        "self.broken.extend('bdf'), [self.note.schedule(each, key=each) for self in [self] for each in 'abcdefg']"
    )
    log.advance(0)
    assert (log.seen, undos(caplog)) == (list("aceg"), 2)
    assert sum(bool(each.exc_info) for each in caplog.records) == 2 * len(log.machines)
    assert [each["error"] for each in log.pending("note").values()] == ["KeyError"] * 3
    assert log.queues.failing["note"] == 3
    assert local_state_of(log.machine).exceptions.by_path["/Planner/note"].commands == 3


def test_a_failed_call_keeps_its_arguments(log):
    log.do("self.empty.schedule([Box(1)], key='k'), setattr(self, 'seen', None)")
    log.advance(0)
    log.do("setattr(self, 'seen', [])")
    log.advance(10_000)
    assert (log.seen, log.queues.failing.total()) == (["1"], 0)


def test_the_delays_grow_and_are_rounded_up_to_their_multiples(log):
    log.do("self.broken.append('a'), self.note.schedule('a', key='k')")
    log.advance(0)
    for attempts, delay_ms in enumerate([5_000, 60_000, 600_000, 1_800_000, 1_800_000], 1):
        entry = log.pending("note")["k"]
        assert (entry["attempts"], entry["due_ms"] % delay_ms) == (attempts, 0)
        assert delay_ms < entry["due_ms"] - log.time_ms <= 2 * delay_ms
        log.advance(entry["due_ms"] - log.time_ms)


def test_a_call_that_passed_only_beside_a_failure_ends_the_batch_at_a_second_undo(log, caplog):
    raises_if_first = "self.seen.append('x'), 1 / (len(self.seen) - 1)"
    log.do(f"[self.run.schedule({raises_if_first!r}) for self in [self] for _ in range(5)]")
    log.advance(0)
    assert (log.seen, undos(caplog), log.queues.failing["run"], len(log.pending("run"))) == ([], 2, 2, 5)


def test_a_call_that_raised_only_beside_a_failure_runs_at_once(log):
    log.do("""self.run.schedule('self.broken.append("a"), 1 / 0'), self.note.schedule('a')""")
    log.advance(0)
    assert (log.seen, log.queues.failing.total()) == (["a"], 1)


def test_a_batch_with_a_failure_grows_to_a_quarter_of_the_backlog():
    log = VaultLog(Planner())
    log.do(
        f"self.run.schedule('1 / 0'), [self.note.schedule('a') for self in [self] for _ in range({8 * BATCH_CALLS})]"
    )
    log.advance(0)
    assert len(log.machine.seen) == 2 * BATCH_CALLS


def test_a_slot_undoes_only_one_batch(caplog):
    log = VaultLog(Planner(), Planner())
    log.do("self.run.schedule('1 / 0'), self.run.schedule('1 / 0', after=0.001)")
    for machine in log.machines:
        for time_ms in (START_MS, START_MS + 1):
            machine.time_out([Timeout(CLOCK, time_ms)], Position(9, 0))
    assert undos(caplog) == 1


def test_new_code_retries_a_failed_call_at_once():
    class Fixed(Planner):
        code_version = 2

        @scheduled
        def note(self, text: str):
            self.seen.append(f"fixed {text}")

    log = VaultLog(Planner())
    log.do("self.broken.append('a'), self.note.schedule('a'), self.note.schedule('b', after=3600)")
    log.advance(0)
    log.machines = [restored(Fixed(), log.machine)]
    log.time_out([Timeout(CLOCK, log.time_ms), *log.machine.announcements(log.machine.versions, None)])
    assert log.machine.seen == ["fixed a"]


def test_a_fatal_error_stops_the_member(log):
    log.do("self.run.schedule('throw(MemoryError())')")
    with pytest.raises(MemoryError) as raised:
        log.advance(0)
    assert vars(raised.value)[RAISED_IN] == "run"


def test_no_call_is_lost_or_doubled_if_the_undo_does_not_work(caplog):
    log = VaultLog(Planner())
    log.do(
        "self.broken.append('b'), [self.note.schedule(each, key=each) for self in [self] for each in 'abc']"
    )
    steps = log.undo_log.steps
    steps[-1] = (*steps[-1][:-1], "another result")
    log.advance(0)
    assert "cannot be undone" in caplog.text
    assert (log.machine.seen, list(vars(log.machine)["note"])) == (list("abc"), ["b"])


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
def test_random_calls_agree_with_a_model(seed):
    rnd, log = Random(seed), PlannerLog()
    pending, expected = {}, []
    for number in range(60):
        key, choice = rnd.randrange(6), rnd.randrange(5)
        if choice == 0:
            assert log.do(f"self.note.cancel({key})") == str(pending.pop(key, None) is not None)
        elif choice == 1:
            assert log.do(f"self.note.cancel({key}), self.note.schedule('undone'), 1 / 0") == RAISED
        elif choice == 2:
            log.do("self.run.schedule('self.note.cancel(0), self.seen.clear(), 1 / 0', after=0.5)")
        else:
            after_s = rnd.randrange(3)
            log.do(f"self.note.cancel({key}), self.note.schedule('{number}', after={after_s}, key={key})")
            pending[key] = (log.time_ms + 1000 * after_s, number)
        log.advance(rnd.choice([0, 1000]))
        due = sorted((call, key) for key, call in pending.items() if call[0] <= log.time_ms)
        expected += [str(pending.pop(key)[1]) for _, key in due]
        assert log.seen == expected


def test_a_dropped_machine_needs_no_garbage_collector():
    log = VaultLog(Planner())
    log.do("self.note.schedule('a'), self.note.schedule('b', after=1)")
    log.advance(0)
    references = [weakref.ref(log.machine), weakref.ref(parts_of(log.machine).schedule)]
    gc.disable()
    try:
        del log
        assert [each() for each in references] == [None, None]
    finally:
        gc.enable()
