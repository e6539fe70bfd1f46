"""The Celery beat command of docs/keys/recipes.md, with real Celery processes and a folder as their broker.

The application reads its time from a file. So the tests decide when a task is due, and kill no beat while it sends.
"""

import json
import os
import signal
from base64 import b64decode
from contextlib import suppress

import pytest

from tests.integration.manual.coordination_page import new_site
from tests.integration.waiting import TIMEOUT_S, eventually

pytestmark = pytest.mark.manual

TASKS = """
import os
from datetime import UTC, datetime
from pathlib import Path
from celery import Celery
from celery.beat import BeatLazyFunc
from celery.schedules import crontab
import myapp

def minute():
    return int(Path("clock").read_text())

class Application(Celery):
    def now(self):
        return datetime(2030, 1, 1, 12, minute(), tzinfo=UTC)

app = Application("tasks", broker="filesystem://")
app.conf.update(
    broker_transport_options={"data_folder_in": "broker", "data_folder_out": "broker", "polling_interval": 0.1},
    worker_enable_remote_control=False,
    beat_max_loop_interval=0.05,
    paxos_rsm_beat_ttl_s=int(os.environ["TTL_S"]),
)
SCHEDULES = {"minutely": crontab(), "every-2": 120, "at-3": crontab(minute=3)}
app.conf.beat_schedule = {
    name: {"task": "tasks.run", "schedule": schedule, "args": [name, BeatLazyFunc(minute), BeatLazyFunc(os.getpid)]}
    for name, schedule in SCHEDULES.items()
}

@app.task
def run(name, minute, sender):
    myapp.record("run", f"{name} {minute}")
"""
DUE = {
    1: ["minutely"],
    2: ["minutely", "every-2"],
    3: ["minutely", "at-3"],
    4: ["minutely", "every-2"],
    5: ["minutely"],
}
"""The entries that are due in each minute."""
LOG = "output-of-beat"
SHORT_TTL_S = 3
LONG_TTL_S = 3600
"""With this TTL, only a release lets a standby take over."""


class Beats:
    """Starts beats, moves their clock, and reads what they have sent."""

    def __init__(self, site, kv):
        self.site = site
        self.kv = kv
        self.minute = 0
        site.write("tasks.py", TASKS)
        site.write("clock", "0")
        (site.folder / "broker").mkdir()

    def start(self, ttl_s, options=""):
        """Starts a beat process whose lease has this TTL."""
        self.site.environment["TTL_S"] = str(ttl_s)
        return self.site.launch(f"{self.site.line('celery -A tasks beat')} {options}")

    def wait_for(self, count):
        """Waits until a leader has recorded the entries, and ``count`` beats are running."""
        records = (f"celery/tasks/last-run/{name}" for name in ("minutely", "every-2", "at-3"))
        for key in records:
            eventually(lambda key=key: self.kv.get(key).value, key)
        self.site.wait_for_contenders("celery/tasks/leader", count)

    def wait_for_retry(self):
        """Waits until a beat logs that it cannot reach the cluster."""
        log = self.site.folder / LOG
        log.touch()
        seen = len(log.read_text())
        eventually(lambda: "trying again" in log.read_text()[seen:], "warning about the outage")

    def sent(self):
        """Returns the entry, minute and sender of each message in the broker."""
        found = []
        for file in (self.site.folder / "broker").iterdir():
            with suppress(json.JSONDecodeError):  # a beat is still writing it
                found.append(json.loads(b64decode(json.loads(file.read_text())["body"]))[0])
        return found

    def expected(self):
        """Returns the entry and minute of each task that was due so far."""
        return sorted((name, minute) for minute in range(1, self.minute + 1) for name in DUE[minute])

    def advance(self):
        """Moves the application's clock forward by a minute."""
        self.minute += 1
        self.site.write("next-clock", str(self.minute))
        (self.site.folder / "next-clock").replace(self.site.folder / "clock")

    def sender(self):
        """Waits for the tasks of this minute, and checks all tasks so far. Returns the process that sent the last."""
        eventually(lambda: len(self.sent()) >= len(self.expected()), f"tasks of minute {self.minute}")
        sent = self.sent()
        assert sorted((name, minute) for name, minute, _ in sent) == self.expected()
        return next(pid for _, minute, pid in sent if minute == self.minute)

    def next_minute(self):
        """Advances the clock and checks the tasks. Returns the process ID of the beat that has sent them."""
        self.advance()
        return self.sender()


@pytest.fixture
def beats(tmp_path):
    """A cluster and a Celery application, with no beat running yet."""
    with new_site(tmp_path) as site, site.cluster.client(timeout_s=TIMEOUT_S) as kv:
        yield Beats(site, kv)


def test_no_task_is_repeated_or_skipped_when_a_server_and_the_leading_beat_are_killed(beats):
    site = beats.site
    for _ in range(2):
        beats.start(SHORT_TTL_S)
    beats.wait_for(2)
    beats.next_minute()
    site.cluster[site.cluster.wait_for_leader()].kill()
    sender_pid = beats.next_minute()
    os.kill(sender_pid, signal.SIGKILL)
    assert beats.next_minute() != sender_pid  # the task of minute 3 is first due while no beat leads
    beats.next_minute()

    site.launch("celery -A tasks worker --pool solo")
    eventually(lambda: len(site.records("run")) >= len(beats.expected()), "runs of all tasks")
    assert sorted(each.detail for each in site.records("run")) == [f"{n} {m}" for n, m in beats.expected()]


def test_a_paused_leader_repeats_nothing_and_can_lead_again(beats):
    processes = {each.pid: each for each in (beats.start(SHORT_TTL_S), beats.start(SHORT_TTL_S))}
    beats.wait_for(2)
    paused = processes[beats.next_minute()]
    paused.send_signal(signal.SIGSTOP)
    successor = processes[beats.next_minute()]
    paused.send_signal(signal.SIGCONT)
    beats.wait_for(2)
    successor.terminate()
    successor.wait()
    assert beats.next_minute() == paused.pid


def test_beat_starts_during_an_outage(beats):
    with beats.site.outage():
        beat = beats.start(SHORT_TTL_S, f"--logfile {LOG}")
        beats.wait_for_retry()
    beats.wait_for(1)
    assert beats.next_minute() == beat.pid


def test_a_task_that_is_due_during_an_outage_is_sent_afterwards(beats):
    beat = beats.start(SHORT_TTL_S, f"--logfile {LOG}")
    beats.wait_for(1)
    beats.next_minute()
    with beats.site.outage():
        beats.advance()
        beats.wait_for_retry()
    assert beats.sender() == beat.pid


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT], ids=["SIGTERM", "Ctrl-C"])
def test_a_signal_hands_over_from_a_beat_and_from_a_worker(beats, number):
    beat = beats.start(LONG_TTL_S)
    beats.wait_for(1)
    assert beats.next_minute() == beat.pid
    # It consumes another queue, so that the messages stay in the broker.
    worker = beats.site.launch(
        "celery -A tasks worker -c 1 -Q other -B --scheduler paxos_rsm.celery:Scheduler"
    )
    beats.wait_for(2)

    # The beat inside the worker takes over from the standalone beat.
    beat.send_signal(number)
    assert beat.wait() == 0
    assert os.getpgid(beats.next_minute()) == worker.pid

    # A standalone beat takes over from the worker.
    standby = beats.start(LONG_TTL_S)
    beats.wait_for(2)
    (os.killpg if number == signal.SIGINT else os.kill)(worker.pid, number)
    worker.wait()
    assert beats.next_minute() == standby.pid
