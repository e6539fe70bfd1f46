"""What ``paxos-rsm dev`` prints for scheduled commands and tasks, and what a reload makes of them."""

from itertools import count
from uuid import uuid4

import pytest

from paxos_rsm.cli.dev import check_budget, state_prompt
from paxos_rsm.cli.dev.journal import CallJournal
from paxos_rsm.cli.dev.machine import DevMachine
from paxos_rsm.grpcio import ServiceMachine, scheduled, task
from paxos_rsm.machines.base import CLOCK, Position, Timeout
from paxos_rsm.services.machine.service_machine import parts_of
from paxos_rsm.services.tasks.attempt import TaskClass
from tests.support.outbox import Outbox
from tests.support.till import ADD, Entry, call_of, stubs


class DevRun:
    """Does what the member of ``dev`` does."""

    def __init__(self, folder):
        self._journal = CallJournal(folder / "calls")
        self._slots = count(1)
        self.time_ms = 1_000_000
        self.reload(Outbox)
        self.wait(0)

    def reload(self, cls):
        self.machine = cls()
        self.dev = DevMachine(self.machine, self._journal)
        self.dev.replay()

    def wait(self, seconds):
        self.time_ms += 1000 * seconds
        self.dev.time_out([Timeout(CLOCK, self.time_ms)], Position(next(self._slots), 0))

    def apply(self, command):
        return self.dev.apply(command, Position(next(self._slots), 0))

    def add(self, note, after=0):
        self.apply(call_of(ADD, note=str(note), cents=after))

    def start(self, name="send"):
        schedule = parts_of(self.machine).schedule
        task_class = TaskClass(type(self.machine), schedule.classes, schedule.tasks[name])
        return task_class.attempts_in(self.apply(task_class.start_command(8)))

    def run_tasks(self):
        for attempt in self.start():
            self.apply(attempt.run())


@pytest.fixture
def run(tmp_path, monkeypatch):
    monkeypatch.setattr(check_budget, "SAVED_S_MAX", 1e6)  # a busy machine must not skip checks
    monkeypatch.chdir(tmp_path)
    return DevRun(tmp_path)


@pytest.fixture
def printed(capsys):
    """Returns the new lines, without their times."""
    return lambda: [line.lstrip("0123456789:").strip() for line in capsys.readouterr().out.splitlines()]


def test_each_scheduled_command_gets_a_line_and_only_a_first_failure_a_traceback(run, printed):
    for note in ("one", "bad", "two"):
        run.add(note, after=5)
    assert 'schedules book {"note":"one"} in 5 s' in printed()

    run.wait(5)
    lines = printed()
    assert [line for line in lines if line.startswith("Outbox/")] == [
        'Outbox/book {"note":"one"} -> done',
        """Outbox/book {"note":"bad"} -> failed with KeyError('bad'), next try in 10 s""",
        'Outbox/book {"note":"two"} -> done',
    ]
    assert lines.count("raise KeyError(note)") == 1
    assert "self.booked[1]: missing -> 'two'" in lines
    assert not [line for line in lines if "cancels" in line or "warning" in line]

    run.wait(10)
    [line] = printed()
    assert "failed with KeyError" in line


def test_planning_a_repetition_prints_nothing(run, printed):
    class Repeating(Outbox):
        @scheduled(every=60)
        def tidy(self):
            pass

    run.reload(Repeating)
    run.wait(1)
    assert printed() == []
    run.wait(60)
    assert printed() == ["Repeating/tidy {} -> done"]


def test_each_attempt_gets_a_line_when_it_begins_and_when_it_ends(run, printed, tmp_path):
    run.add("box/a")
    printed()
    run.run_tasks()
    (tmp_path / "box").mkdir()
    run.wait(1)
    run.run_tasks()
    assert [line.removeprefix('Outbox/send {"path":"box/a"} -> ') for line in printed()] == [
        "attempt 1 begins",
        "attempt 1 failed with FileNotFoundError, next try in 0.1 s",
        "attempt 2 begins",
        "attempt 2 done",
        'schedules book {"note":"sent"}',
    ]


class WithAnotherMethod(Outbox):
    def Add(self, request, context):
        uuid4()
        self.audit.schedule(after=99)
        return super().Add(request, context)

    @scheduled
    def audit(self):
        pass


class WithRenamedTask(ServiceMachine, stubs.TillServicer):
    booked: list[str] = []  # noqa: RUF012

    def Add(self, request, context):
        self.deliver.schedule(request.note, key=request.note)
        return Entry()

    book = scheduled(Outbox.book.function)
    deliver = task(timeout=5)(Outbox.send.function)


@pytest.mark.parametrize(
    ("edit", "name"), [(Outbox, "send"), (WithAnotherMethod, "send"), (WithRenamedTask, "deliver")]
)
def test_reloads_keep_the_outcomes_and_repeat_no_task(run, printed, edit, name):
    for note in "ab":
        run.add(note)
    run.run_tasks()
    run.wait(1)
    printed()

    for cls, its_name in ((edit, name), (edit, name), (Outbox, "send")):
        run.reload(cls)
        assert printed() == ["earlier commands: 2 ran again, 0 answered differently"]
        assert run.machine.booked == ["sent", "sent"]
        assert vars(run.machine)[its_name] == {}


def test_the_outcomes_of_a_removed_task_return_with_it(run):
    class WithoutMarks(ServiceMachine, stubs.TillServicer):
        booked: list[str] = []  # noqa: RUF012

        def Add(self, request, context):
            return Entry()

    class WithoutTask(WithoutMarks):
        book = scheduled(Outbox.book.function)

    run.add("a")
    run.run_tasks()
    run.wait(1)
    for cls in (WithoutMarks, WithoutTask):
        run.reload(cls)
        assert run.machine.booked == []
    run.reload(Outbox)
    assert (run.machine.booked, run.start()) == (["sent"], [])


def test_a_task_whose_outcome_no_longer_fits_runs_again_at_once_and_says_so(run, printed):
    class WithAnotherParameter(Outbox):
        @scheduled
        def book(self, note: str, cents: int):
            pass

    run.add("a")
    run.run_tasks()
    run.reload(WithAnotherParameter)
    assert "the task send do not fit" in printed()[-1]
    assert len(run.start()) == 1


def test_an_attempt_that_a_reload_interrupts_is_repeated_at_once_with_its_id(run):
    run.add("a")
    [first] = run.start()
    run.reload(Outbox)
    [second] = run.start()
    assert (second.call.id, second.call.attempt, second.call.error) == (first.call.id, 2, "Interrupted")

    run.apply(second.run())
    run.reload(Outbox)
    assert vars(run.machine)["send"] == {}


def test_the_prompt_shows_pending_calls(run, printed):
    run.add("later", after=20)
    printed()
    state_prompt.say_state(run.machine, "[each['due'] for each in self.book.values()]")
    assert "1970-01-01T00:17:00+00:00" in printed()[0]
