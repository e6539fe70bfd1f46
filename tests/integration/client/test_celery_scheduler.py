"""The scheduler of paxos_rsm.celery in this process. The tests call its ticks and set its clock.

A schedule such as ``{"a": 10}`` runs the task "a" every 10 seconds.
"""

import logging
import shutil
import signal
import socket
import struct
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from uuid import uuid4

import pytest
import redis
from amqp.serialization import dumps
from celery import Celery
from celery.beat import BeatLazyFunc
from celery.schedules import crontab
from kombu.exceptions import OperationalError

from paxos_rsm import Client, InvalidArgument, Unavailable, UnknownOutcome
from paxos_rsm import celery as module
from paxos_rsm.testing import PortHolder
from tests.integration.waiting import TIMEOUT_S, eventually

HOUR_S = 3600


class Deployment:
    """The processes of one application, with their common clock and the tasks that they have sent."""

    def __init__(self):
        self.name = uuid4().hex
        self.now = datetime(2030, 3, 30, 12, tzinfo=UTC)
        self.sent = []
        self.refused = set()
        """The tasks that the broker refuses."""
        self.schedulers = []

    def beat(self, schedules, lazy=False, **settings):
        """Returns a new scheduler with these schedules, by task name."""
        app = Celery(self.name, broker="memory://", set_as_current=False)
        app.now = lambda: self._read_clock().astimezone(app.timezone)
        app.send_task = self._send
        entries = {name: {"task": name, "schedule": schedule} for name, schedule in schedules.items()}
        app.conf.update(beat_schedule=entries, paxos_rsm_beat_ttl_s=HOUR_S, result_expires=None)
        app.conf.update(settings)
        self.schedulers.append(module.Scheduler(app, lazy=lazy))
        return self.schedulers[-1]

    def _read_clock(self):
        self.now += timedelta(
            microseconds=1
        )  # Celery orders the due entries by the time at which it looked at them
        return self.now

    def _send(self, task, *_, **__):
        if task in self.refused:
            raise OperationalError("refused")
        self.sent.append(task)

    def run(self, scheduler, after_s=0):
        """Moves the clock, and ticks until the scheduler wants to sleep. Returns the tasks that it has sent."""
        self.now += timedelta(seconds=after_s)
        self.sent = []
        while not scheduler.tick():
            pass
        return self.sent

    def run_once(self, schedules, after_s=0, **settings):
        """Like :meth:`run`, with a new leader that then shuts down."""
        scheduler = self.beat(schedules, **settings)
        sent = self.run(scheduler, after_s)
        scheduler.close()
        return sent


@pytest.fixture
def kv(cluster):
    """A client of the cluster."""
    with cluster.client(timeout_s=TIMEOUT_S) as client:
        yield client


@pytest.fixture
def shop(cluster, monkeypatch):
    """A Celery application whose schedulers use the test cluster."""
    monkeypatch.setattr(module, "Client", lambda: Client(cluster.endpoints, timeout_s=TIMEOUT_S))
    deployment = Deployment()
    yield deployment
    for scheduler in deployment.schedulers:
        scheduler.close()


def depose(kv, shop):
    """Deletes the key of the leading scheduler."""
    assert kv.delete(prefix=f"celery/{shop.name}/leader/") == 1


def test_failovers_do_not_postpone_the_first_run(shop):
    """Each step has a new leader. The task is due 100 s after the first one started: 0 + 60 + 40."""
    assert [shop.run_once({"a": 100}, after_s) for after_s in (0, 60, 40, 60)] == [[], [], ["a"], []]


def test_overdue_runs_are_sent_once(shop):
    schedules = {"interval": 60, "crontab": crontab(minute=30)}
    shop.run_once(schedules)
    assert sorted(shop.run_once(schedules, 50 * HOUR_S)) == ["crontab", "interval"]
    assert shop.run_once(schedules) == []


def test_a_crontab_keeps_its_local_time_when_daylight_saving_time_begins(shop):
    """The clock starts at 12:00 UTC, so the task is due after exactly 19 hours."""
    schedules = {"a": crontab(minute=0, hour=9)}  # 07:00 UTC on the next day
    sent = [
        shop.run_once(schedules, after_s, timezone="Europe/Berlin") for after_s in (0, 19 * HOUR_S - 1, 1)
    ]
    assert sent == [[], [], ["a"]]


def test_a_deployment_adds_changes_and_removes_entries(shop, kv):
    shop.run_once({"changed": 1000, "removed": 10})
    assert shop.run_once({"changed": 100, "added": 10}, 100) == ["changed"]

    # Only the record of the removed entry gets a lease. After it ends, the entry counts as new.
    added, changed, removed = kv.range(prefix=f"celery/{shop.name}/last-run/")
    assert added.lease == changed.lease == 0
    kv.revoke(removed.lease)  # as if it had expired
    assert shop.run_once({"added": 10, "removed": 10}, 10) == ["added"]


def test_an_old_version_that_leads_briefly_loses_no_run_of_a_new_entry(shop, kv):
    """The second leader does not know the entry. It is still due 100 s after the first leader has recorded it."""
    for schedules in ({"new": 100}, {}, {"new": 100}):
        assert shop.run_once(schedules, 30) == []
    (record,) = kv.range(prefix=f"celery/{shop.name}/last-run/")
    assert not record.lease
    assert shop.run_once({"new": 100}, 40) == ["new"]


def test_a_clock_that_was_far_ahead_does_not_stop_an_entry(shop, caplog):
    shop.run_once({"a": 10}, 100 * HOUR_S)
    shop.now -= timedelta(hours=100)
    assert shop.run_once({"a": 10}) == []
    assert "future" in caplog.text
    assert shop.run_once({"a": 10}, 11) == ["a"]


def test_a_clock_that_was_slightly_ahead_repeats_no_run(shop):
    schedules = {"a": crontab(minute=30)}
    assert [shop.run_once(schedules, after_s) for after_s in (0, 1801)] == [[], ["a"]]
    shop.now -= timedelta(seconds=60)
    assert shop.run_once(schedules) + shop.run_once(schedules, 120) == []


def test_celery_still_cleans_up_results(shop):
    assert "celery.backend_cleanup" in shop.beat({}, result_expires=60).schedule


def test_applications_with_different_names_are_independent(shop):
    schedulers = shop.beat({"a": 10}), shop.beat({"a": 10}, paxos_rsm_beat_name=f"{shop.name}-staging")
    assert [shop.run(each) for each in schedulers] == [[], []]
    assert [shop.run(schedulers[0], 10), shop.run(schedulers[1])] == [["a"], ["a"]]


def test_the_instance_for_the_banner_does_not_campaign(shop, kv):
    assert shop.name in shop.beat({"a": 10}, lazy=True).info
    assert not kv.range(prefix=f"celery/{shop.name}/")


def test_the_fence_stops_a_leader_that_has_not_noticed_its_loss(shop, kv, monkeypatch, caplog):
    # The leader loses its key without noticing, and a successor sends the task.
    former = shop.beat({"a": 10})
    shop.run(former)
    monkeypatch.setattr("paxos_rsm.Lock.check", lambda _: None)
    depose(kv, shop)
    assert shop.run_once({"a": 10}, 10) == ["a"]

    # The former leader does not repeat that run. It leads again and sends the next one.
    assert shop.run(former, 1) == []
    assert "no longer holds" in caplog.text
    assert shop.run(former, 9) == ["a"]


@pytest.mark.parametrize("is_committed", [True, False])
def test_a_run_is_sent_once_if_an_outage_hides_the_outcome_of_its_record(shop, kv, monkeypatch, is_committed):
    former = shop.beat({"a": 10})
    shop.run(former)
    txn = Client.txn

    def lose_reply(*arguments):
        if is_committed:
            txn(*arguments)
        depose(kv, shop)
        shop.now += timedelta(seconds=1)
        raise UnknownOutcome("no reply")

    def refuse(*_):
        raise Unavailable("no majority")

    outage = [lose_reply, refuse]
    monkeypatch.setattr(Client, "txn", lambda *arguments: (outage.pop(0) if outage else txn)(*arguments))
    monkeypatch.setattr(module, "RETRY_S", 0.001)
    assert shop.run(former, 10) + shop.run_once({"a": 10}) == ["a"]


def test_a_run_that_the_broker_refuses_stays_due_and_blocks_no_other(shop):
    scheduler = shop.beat({"a": 10, "b": 10})
    shop.run(scheduler)
    shop.refused = {"a"}
    assert shop.run(scheduler, 10) + shop.run(scheduler) == ["b"]
    shop.refused = set()
    assert shop.run(scheduler) == ["a"]


def test_a_leader_that_cannot_reach_the_broker_resigns(shop, caplog):
    shop.run_once({"a": 10})
    with PortHolder() as holder:
        (port,) = holder.take(1)
        assert shop.run(shop.beat({"a": 10}, broker_write_url=f"amqp://127.0.0.1:{port}"), 10) == []
    assert "OperationalError" in caplog.text
    assert shop.run_once({"a": 10}) == ["a"]


def test_a_run_stays_due_while_the_folder_of_the_broker_is_missing(shop, tmp_path):
    folder = tmp_path / "broker"
    options = {"data_folder_in": folder, "data_folder_out": folder, "control_folder": tmp_path / "control"}
    scheduler = shop.beat({"a": 10}, broker_write_url="filesystem://", broker_transport_options=options)
    del scheduler.app.send_task  # uses Celery's real send_task
    shop.run(scheduler)
    shop.run(scheduler, 10)
    folder.mkdir()
    shop.run(scheduler)
    assert len(list(folder.iterdir())) == 1


def test_a_leader_whose_broker_hangs_resigns(shop, monkeypatch, caplog):
    """The broker answers the AMQP handshake with Start, Tune and OpenOk, and is then silent."""
    methods = [
        dumps("BBooFSS", (0, 10, 0, 9, {}, "PLAIN", "en_US")),
        dumps("BBBlB", (0, 30, 10, 131072, 0)),
        dumps("BBs", (0, 41, "")),
    ]
    handshake = b"".join(struct.pack(">BHIH", 1, 0, len(m), 10) + m[2:] + b"\xce" for m in methods)
    monkeypatch.setattr(module, "BROKER_TIMEOUT_S", 1)
    with socket.create_server(("127.0.0.1", 0)) as broker, ThreadPoolExecutor() as pool:
        broker.settimeout(TIMEOUT_S)
        # amqp sets the segment size that it has read, and Linux refuses the size of the loopback interface.
        broker.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1400)
        url = f"amqp://127.0.0.1:{broker.getsockname()[1]}"
        scheduler = shop.beat({"a": 10}, broker_write_url=url, task_publish_retry=False)
        del scheduler.app.send_task
        shop.run_once({"a": 10})
        sending = pool.submit(shop.run, scheduler, 10)
        with broker.accept()[0] as connection:
            connection.sendall(handshake)
            sending.result(TIMEOUT_S)
    assert "OperationalError" in caplog.text
    assert "Errno" not in caplog.text
    assert shop.run_once({"a": 10}) == ["a"]


def test_a_clean_shutdown_reports_no_loss(shop, caplog):
    caplog.set_level(logging.INFO)
    shop.run_once({"a": 10})
    assert "leading" in caplog.text
    assert "is lost" not in caplog.text


def test_a_broken_entry_is_logged_and_skipped(shop, caplog):
    entries = {
        "a": {"task": "a", "schedule": 10, "args": [BeatLazyFunc(lambda: 1 / 0)]},
        "b": {"task": "b", "schedule": 10},
    }
    shop.run_once({}, beat_schedule=entries)
    assert shop.run_once({}, 10, beat_schedule=entries) == ["b"]
    assert caplog.text.count("skipping a run of a") == 1


def test_a_permanent_error_ends_beat(shop):
    with pytest.raises(InvalidArgument, match="paxos_rsm_beat_ttl_s"):
        shop.beat({}, paxos_rsm_beat_ttl_s="long").tick()


def test_a_changed_time_zone_repeats_no_run(shop):
    """13:00 in Bogota is 18:00 UTC. The zone changes at 19:00 UTC."""
    schedules = {"a": crontab(minute=0, hour=13)}
    assert shop.run_once(schedules) + shop.run_once(schedules, HOUR_S) == ["a"]
    sent = [shop.run_once(schedules, hours * HOUR_S, timezone="America/Bogota") for hours in (6, 23)]
    assert sent == [[], ["a"]]


def test_a_hook_of_celerys_scheduler_sees_each_run(shop, monkeypatch):
    seen = []
    monkeypatch.setattr(
        "celery.beat.Scheduler.apply_entry", lambda _, entry, producer: seen.append(entry.name)
    )
    for after_s in (0, 10):
        shop.run_once({"a": 10}, after_s)
    assert seen == ["a"]


def test_a_shutdown_before_the_task_is_published_leaves_the_run_due(shop):
    scheduler = shop.beat({"a": 10})
    shop.run(scheduler)
    scheduler.app.send_task = lambda *_, **__: scheduler.close()
    shop.now += timedelta(seconds=10)
    scheduler.tick()
    assert shop.run_once({"a": 10}) == ["a"]


def test_a_shutdown_while_the_run_is_being_recorded_leaves_it_due(shop):
    def interrupted(*arguments):
        record(*arguments)
        scheduler.close()
        raise SystemExit  # as Celery's signal handler does

    scheduler = shop.beat({"a": 10})
    shop.run(scheduler)
    record, scheduler._record = scheduler._record, interrupted
    shop.now += timedelta(seconds=10)
    with pytest.raises(SystemExit):
        scheduler.tick()
    assert shop.run_once({"a": 10}) == ["a"]


class RedisServer:
    """A real Redis on a free port."""

    def __init__(self, port, folder):
        self.url = f"redis://127.0.0.1:{port}"
        self._command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--dir", folder]
        self.start()

    def start(self):
        self.process = subprocess.Popen([*self._command, "--save", ""], stdout=subprocess.DEVNULL)
        eventually(lambda: self.tasks() is not None, "Redis")

    def tasks(self):
        with suppress(redis.ConnectionError), redis.Redis.from_url(self.url) as client:
            return client.llen("celery")

    def stop(self):
        self.process.kill()
        self.process.wait()


@pytest.fixture
def two_redis(tmp_path):
    if not shutil.which("redis-server"):
        pytest.skip("needs redis-server")
    with PortHolder() as holder:
        servers = [RedisServer(port, tmp_path) for port in holder.take(2)]
        yield servers
        for server in servers:
            server.stop()


@pytest.mark.redis
@pytest.mark.parametrize("fault", ["stopped", "frozen"])
@pytest.mark.parametrize("role", ["broker", "backend", "both"])
def test_a_leader_resigns_while_redis_fails_and_the_run_arrives_once(
    shop, kv, two_redis, monkeypatch, role, fault
):
    broker, backend = two_redis[0], two_redis[role != "both"]
    failing, threads = broker if role == "broker" else backend, set(threading.enumerate())
    scheduler = shop.beat({"a": 10}, broker_write_url=broker.url, result_backend=backend.url)
    del scheduler.app.send_task
    shop.run(scheduler)
    if role != "backend":  # a send waits for the backend only while it connects
        shop.run(scheduler, 10)
    earlier = broker.tasks()
    (sender,) = (each for each in set(threading.enumerate()) - threads if "sender" in each.name)

    failing.stop() if fault == "stopped" else failing.process.send_signal(signal.SIGSTOP)
    with monkeypatch.context() as patch:
        patch.setattr(module, "BROKER_TIMEOUT_S", 0.5)
        shop.run(scheduler, 10)
    assert not kv.range(prefix=f"celery/{shop.name}/leader/")

    # The abandoned send ends without publishing. A restarted broker has lost the first task.
    failing.start() if fault == "stopped" else failing.process.send_signal(signal.SIGCONT)
    eventually(lambda: not sender.is_alive(), "end of the abandoned send")
    earlier = 0 if (failing, fault) == (broker, "stopped") else earlier
    assert broker.tasks() == earlier
    shop.run(scheduler)
    assert broker.tasks() == earlier + 1
