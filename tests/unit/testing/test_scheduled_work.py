"""``ServiceTester.advance`` with scheduled commands and tasks."""

# ruff: noqa: RUF012

import itertools
import json
import threading
import time
import warnings
from datetime import UTC, datetime

import pytest

from paxos_rsm.grpcio import ServiceMachine, TaskCall, scheduled, task
from paxos_rsm.services.state.declared.writer import StateWriter
from paxos_rsm.testing import DeterminismWarning, ServiceTester
from paxos_rsm.testing.tester import advance
from tests.support.declared_states import Label, stubs
from tests.support.shelves import write_backup_of

ATTEMPTS = []
COUNTER = itertools.count()
HOOKS = {}


@pytest.fixture(autouse=True)
def forget_attempts():
    ATTEMPTS.clear()
    HOOKS.clear()


class Base(ServiceMachine, stubs.DepotServicer):
    seen: list[str] = []
    count: int = 0

    def Put(self, request, context):
        """Takes the method, the number of calls, and their delay."""
        method, calls, after = request.text.split()
        for number in range(int(calls)):
            getattr(self, method).schedule(number, after=float(after))
        return request

    def Look(self, request, context):
        return request


class Depot(Base):
    @scheduled
    def note(self, number: int):
        self.seen.append(f"{number} at {self.time_ms}")

    @scheduled
    def relay(self, number: int):
        self.deliver.schedule(number)

    @task(timeout=5)
    def deliver(self, call: TaskCall, number: int):
        ATTEMPTS.append((number, threading.current_thread(), time.time()))
        time.sleep(0)
        HOOKS.get("deliver", int)()
        self.note.schedule(number)

    @task(timeout=0.001, backoff=[1, 10])
    def flaky(self, call: TaskCall, number: int):
        ATTEMPTS.append(call)
        if call.attempt < 4:
            raise OSError("down")
        self.note.schedule(number)

    @scheduled
    def buggy(self, number: int):
        self.count += 1
        raise KeyError(number)

    @task(timeout=5)
    def raises_late(self, call: TaskCall, number: int):
        self.note.schedule(number)
        if number == 0:
            raise KeyError(number)

    @task(timeout=5)
    def reads_state(self, call: TaskCall, number: int):
        self.note.schedule(self.count)

    @task(timeout=5)
    def forgets_argument(self, call: TaskCall, number: int):
        self.note.schedule()

    @task(timeout=5)
    def returns(self, call: TaskCall, number: int):
        return number

    @scheduled
    def spins(self, number: int):
        self.spins.schedule(number)

    @scheduled
    def doubles(self, number: int):
        self.doubles.schedule(number)
        self.doubles.schedule(number)

    @task(timeout=5)
    def polls(self, call: TaskCall, number: int):
        self.polls.schedule(number)

    @scheduled
    def differs(self, number: int):
        self.count = next(COUNTER)

    @scheduled
    def waits(self, number: int):
        time.sleep(0)

    @scheduled
    def take_set(self, number: int):
        self.list_set.schedule(set(range(0, 800, 8)), after=1)

    @scheduled
    def list_set(self, numbers: set[int]):
        self.seen = [json.dumps(numbers, default=list)]


def started(text, service=Depot, **options):
    tester = ServiceTester(service, time_ms=0, **options)
    put(tester, text)
    return tester


def put(tester, text):
    stubs.DepotStub(tester.channel()).Put(Label(text=text))


both_modes = pytest.mark.parametrize("compare", [True, False])


@both_modes
def test_a_call_runs_at_its_time(compare):
    tester = started("note 1 60", compare=compare)
    tester.advance(59.999)
    assert not tester.machine.seen
    tester.advance(100)
    assert tester.machine.seen == ["0 at 60000"]
    assert tester.machine.time_ms == 159_999


def test_no_time_is_needed_for_a_chain_and_each_body_runs_once_with_real_clocks():
    tester = started("relay 2 0")
    with warnings.catch_warnings():
        warnings.simplefilter("error", DeterminismWarning)
        tester.advance(0)
    assert tester.machine.seen == ["0 at 0", "1 at 0"]
    assert [each[:2] for each in ATTEMPTS] == [(number, threading.current_thread()) for number in (0, 1)]
    assert all(at > 1e9 for _, _, at in ATTEMPTS)


@pytest.mark.slow
@pytest.mark.parametrize("method", ["note", "deliver"])
def test_a_backlog_of_any_size_runs_in_order_at_its_time(method, monkeypatch):
    monkeypatch.setattr(advance, "CHAINED_CALLS_MAX", 1)
    monkeypatch.setattr(advance, "THOROUGH_SLOTS", 1)
    tester = started(f"{method} 600 1")
    tester.advance(1)
    assert tester.machine.seen == [f"{number} at 1000" for number in range(600)]


def test_a_task_that_raises_is_retried_by_its_backoff():
    tester = started("flaky 1 0")
    tester.advance(3600)
    assert tester.machine.seen == ["0 at 21000"]
    assert [(each.attempt, each.error) for each in ATTEMPTS[:2]] == [(1, ""), (2, "OSError")]
    assert len({each.id for each in ATTEMPTS}) == 1


@both_modes
def test_a_scheduled_command_that_raises_fails_the_test_at_each_run(compare):
    tester = started("buggy 1 1", compare=compare)
    for time_ms in 1000, 10_000:
        with pytest.raises(AssertionError, match="buggy") as raised:
            tester.advance(60)
        assert isinstance(raised.value.__cause__, KeyError)
        assert (tester.machine.time_ms, tester.machine.count) == (time_ms, 0)


def test_a_due_command_runs_before_the_next_call_and_is_blamed_itself():
    with pytest.raises(AssertionError, match="scheduled command buggy"):
        put(started("buggy 1 0"), "note 0 0")
    with pytest.raises(AssertionError, match="after the scheduled command differs, two instances differ"):
        put(started("differs 1 0"), "note 0 0")


def test_a_task_that_raises_after_scheduling_fails_the_test_and_others_keep_their_results():
    tester = started("raises_late 2 0")
    with pytest.raises(AssertionError, match="dropped") as raised:
        tester.advance(0)
    assert isinstance(raised.value.__cause__, KeyError)
    tester.advance(0)
    assert tester.machine.seen == ["1 at 0"]


@pytest.mark.parametrize(
    ("method", "words"),
    [("reads_state", "self.count"), ("forgets_argument", "arguments"), ("returns", "schedule")],
)
def test_other_mistakes_of_tasks_fail_the_test(method, words):
    with pytest.raises(AssertionError, match=words):
        started(f"{method} 1 0").advance(0)


@pytest.mark.parametrize("method", ["spins", "doubles", "polls"])
def test_a_method_that_schedules_itself_at_once_fails_the_test(method, monkeypatch):
    monkeypatch.setattr(advance, "CHAINED_CALLS_MAX", 200)
    tester = started(f"{method} 1 0", compare=False)
    with pytest.raises(AssertionError, match=f"{method} keeps being scheduled"):
        tester.advance(1)
    assert tester.machine.time_ms == 0


def test_the_order_of_a_set_in_the_arguments_is_found():
    with pytest.raises(AssertionError, match=r"list_set.*order of a set"):
        started("take_set 1 0").advance(1)


def test_a_scheduled_command_is_watched():
    with pytest.warns(DeterminismWarning, match="waits"):
        started("waits 1 0").advance(0)


def test_a_state_from_elsewhere_runs_tasks_only_on_request():
    dump = started("deliver 1 0").machine.dump()
    tester = ServiceTester(Depot, dump=dump, time_ms=5)
    put(tester, "relay 1 0")
    put(tester, "note 1 1")
    tester.advance(3600)
    assert (ATTEMPTS, tester.machine.seen) == ([], ["0 at 1005"])

    tester = ServiceTester(Depot, dump=dump, time_ms=5, run_tasks=True)
    tester.upgrade()
    tester.advance(0)
    assert tester.machine.seen == ["0 at 5"]


@pytest.mark.parametrize("run_tasks", [False, True])
def test_the_calls_of_a_backup_outlast_an_upgrade(run_tasks, tmp_path):
    earlier = started("deliver 1 2")
    put(earlier, "note 1 1")
    backup = write_backup_of(earlier.machine, tmp_path / "depot.db")
    newer = type(
        "Depot", (Depot,), {"__module__": __name__, "code_version": 2, "oldest_compatible_version": 1}
    )
    tester = ServiceTester(newer, backup=backup, run_tasks=run_tasks)
    tester.advance(1)
    assert (tester.machine.cluster_version, tester.machine.seen) == (1, ["0 at 1000"])
    tester.upgrade()
    tester.advance(1)
    assert (tester.machine.cluster_version, len(ATTEMPTS)) == (2, int(run_tasks))


def test_the_other_system_may_call_back_from_its_own_thread():
    tester = started("deliver 1 0")

    def call_back():
        thread = threading.Thread(target=put, args=(tester, "note 1 1"), daemon=True)
        thread.start()
        thread.join()

    HOOKS["deliver"] = call_back
    tester.advance(1)
    assert tester.machine.seen == ["0 at 0", "0 at 1000"]


# ---- repetitions ---------------------------------------------------------------------------------------------


class Nightly(Base):
    @scheduled(every="30 2 * * *", tz="Europe/Berlin")
    def nightly(self):
        self.seen.append(f"{datetime.now(UTC):%d %H:%M}")


class Ticking(Base):
    @scheduled(every=1)
    def tick(self):
        self.count += 1
        if self.count == 500:
            self.seen.append(str(HOOKS.get("tick", int)()))


def test_cron_follows_its_zone():
    tester = ServiceTester(Nightly, time_ms=int(datetime(2026, 3, 28, tzinfo=UTC).timestamp() * 1000))
    tester.advance(3 * 86400)
    assert tester.machine.seen == ["28 01:30", "29 01:00", "30 00:30"]


@pytest.fixture
def dumps(monkeypatch):
    made = []
    write = StateWriter.write

    def counted(*arguments):
        made.append(None)
        return write(*arguments)

    monkeypatch.setattr(StateWriter, "write", counted)
    return made


@both_modes
def test_a_long_advance_takes_few_dumps(compare, dumps, monkeypatch):
    monkeypatch.setattr(advance, "THOROUGH_SLOTS", 5)
    tester = ServiceTester(Ticking, time_ms=0, compare=compare)
    tester.advance(2500)
    assert tester.machine.count == 2500
    assert len(dumps) < 100


@both_modes
def test_a_long_advance_stops_at_a_late_exception(compare):
    HOOKS["tick"] = {}.popitem
    tester = ServiceTester(Ticking, time_ms=0, compare=compare)
    with pytest.raises(AssertionError, match="tick"):
        tester.advance(600)
    assert (tester.machine.time_ms, tester.machine.count) == (500_000, 499)


@pytest.mark.slow
def test_a_long_advance_finds_a_late_difference():
    HOOKS["tick"] = COUNTER.__next__
    with pytest.raises(AssertionError, match="tick, two instances differ"):
        ServiceTester(Ticking, time_ms=0).advance(600)


@pytest.mark.slow
def test_many_pending_calls_cause_no_dump_without_a_comparison(dumps):
    tester = started("note 3000 3600", compare=False)
    dumps.clear()
    put(tester, "note 1 0")
    tester.advance(1)
    assert tester.machine.seen
    assert not dumps
