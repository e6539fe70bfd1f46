"""``state``, ``replay`` and ``log`` show scheduled commands and tasks, and run no task."""

from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from paxos_rsm.machines.base import CLOCK, Position, Timeout
from paxos_rsm.paxos.ready import WriteDecidedThrough
from paxos_rsm.paxos.types import Batch, join_frames
from paxos_rsm.server.admin.log_summaries import BatchSummarizer
from paxos_rsm.server.bootstrap.machine_code import MachineCode
from paxos_rsm.server.kinds import hosting_of
from paxos_rsm.services.machine.service_machine import parts_of
from paxos_rsm.services.messages.calls import FINISH_TASK, encode_call
from paxos_rsm.services.tasks.attempt import TaskClass
from paxos_rsm.slot_log.codec.frames import commands_frame, register_frame, timeouts_frame
from tests.support.outbox import Outbox
from tests.support.till import ADD, call_of, notice_of
from tests.unit.cli.data_directories import opened
from tests.unit.cli.helpers import run
from tests.unit.slot_log.datadir.helpers import accepted, backup_bytes

pytestmark = pytest.mark.slow

OUTBOX = "tests.support.outbox:Outbox"


class NextOutbox(Outbox):
    code_version = 2


class RecordedOutbox:
    """Executes one frame in each slot, and keeps those slots."""

    def __init__(self):
        self.machine = Outbox()
        notice = notice_of(self.machine, time_ms=1000)
        self.machine.time_out(notice, Position(1, 0))
        self.slots = [Batch(join_frames([timeouts_frame(notice), register_frame(7, 60_000)]))]
        self._seq = 1

    def apply(self, *commands):
        self.slots.append(Batch(join_frames([commands_frame(1 << 16 | 1, self._seq, 1, commands)])))
        self._seq += len(commands)
        return [self.machine.apply(each, Position(len(self.slots), at)) for at, each in enumerate(commands)]

    def wait(self):
        timeouts = [Timeout(CLOCK, self.machine.time_ms + 1000)]
        self.slots.append(Batch(join_frames([timeouts_frame(timeouts)])))
        self.machine.time_out(timeouts, Position(len(self.slots), 0))

    def run_task(self):
        schedule = parts_of(self.machine).schedule
        task = TaskClass(Outbox, schedule.classes, schedule.tasks["send"])
        result, _ = self.apply(task.start_command(1), task.start_command(1))
        [attempt] = task.attempts_in(result)
        self.apply(attempt.run())

    def write(self):
        with closing(opened(Path("n1"))) as data:
            data.change_identity(machine_kind="service")
            MachineCode(data, data.files, [self.machine]).write(stopped=False)
            for slot, entry in enumerate(self.slots, 1):
                data.log.append([replace(accepted(slot), entry=entry)])
            data.log.append([WriteDecidedThrough(len(self.slots))])


@pytest.fixture
def recorded(tmp_path, monkeypatch):
    """A task has failed and then succeeded. A scheduled command has failed, and another task is due."""
    monkeypatch.chdir(tmp_path)
    each = RecordedOutbox()
    each.apply(call_of(ADD, note="box/secret"), call_of(ADD, note="bad", cents=1))
    each.run_task()
    Path("box").mkdir()
    each.wait()
    each.run_task()
    each.wait()
    each.apply(call_of(ADD, note="box/due"))
    Path("box/secret").unlink()
    each.write()
    Path("b.db").write_bytes(backup_bytes(each.machine.snapshot(), OUTBOX))
    yield each
    assert not list(Path("box").iterdir()), "a task has run"


def test_replay_shows_attempts_and_scheduled_commands_and_reaches_the_same_state(recorded):
    result = run("replay", "n1", "--machine", OUTBOX)
    assert recorded.machine.digest().hex() in result.stderr
    lines = iter(result.stdout.splitlines())
    for words in (
        "3.0 > start task send",
        'attempt 1 begins {"args":{"path":"box/secret"}',
        "3.1 < no call is due",
        "attempt 1 failed with FileNotFoundError, next try in 0.1 s",
        """5 < scheduled Outbox/book {"note":"bad"} failed with KeyError('bad')""",
        'attempt 2 done, and schedules book {"note":"sent"}',
        "7.0 < counted",
        '8 > scheduled Outbox/book {"note":"sent"}',
    ):
        assert any(words in line for line in lines), f"{words} is not next in {result.stdout}"
    assert "matches no call" not in result.stderr


def test_replay_warns_if_a_skip_leaves_the_work_of_a_task_without_its_call(recorded):
    assert "matches no call" in run("replay", "n1", "--machine", OUTBOX, "--skip", "2.0").stderr


def test_replay_with_changed_code_does_not_take_equal_starts_for_a_repeated_call(recorded, monkeypatch):
    monkeypatch.setattr("paxos_rsm.server.bootstrap.stored_log.StoredLog.check", lambda *_: False)
    result = run("replay", "n1", "--machine", OUTBOX, "--save", "saved.db")
    assert result.exit_code == 0, result.stderr


async def test_the_log_names_attempts_and_outcomes_without_values(recorded):
    recorded.apply(encode_call(FINISH_TASK, b"\xff"))
    summarizer = BatchSummarizer(hosting_of(Outbox()))
    shown = [
        (command.op, command.subject)
        for slot, batch in enumerate(recorded.slots, 1)
        for command in await summarizer.summarize(slot, batch, with_routine=False)
    ]
    assert ("start_task", "send") in shown
    assert [subject for op, subject in shown if op == "finish_task"] == [
        "send: attempt 1 failed with FileNotFoundError, next try in 0.1 s",
        "send: attempt 2 done, and schedules book",
    ]
    assert shown[-1] == ("command", "")


def test_state_shows_pending_calls_with_their_times_and_errors(recorded):
    def show(text):
        return run("state", "b.db", "--machine", OUTBOX, "--show", text).stdout

    assert "KeyError" in run("state", "b.db").stdout
    assert "'due': datetime(1970-01-01T00:00:10+00:00), 'attempts': 1, 'error': 'KeyError'" in show("book")
    assert "box/due" in show("self.send")
    assert show("len(self.send) + self.code_version").endswith("= 2\n")


def test_the_retry_that_new_code_causes_is_no_changed_value(recorded):
    result = run("state", "b.db", "--diff", "--machine", f"{__name__}:NextOutbox")
    assert (result.exit_code, result.stdout) == (0, "no differences\n")
