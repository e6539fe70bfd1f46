"""A scheduler for Celery beat that runs on several machines. The holder of a lock leads, and sends the tasks.

The leader records each run in the store *before* it sends the task, in a transaction that is fenced with the lock's
token. So a former leader cannot send a run that its successor sends, too. After an outage of the cluster or the
broker, the leader releases the lock. The next leader starts from the recorded times.
"""

import logging
import os
import socket
import time
from collections.abc import Callable
from contextlib import ExitStack
from datetime import datetime
from typing import Any, cast

from celery import Celery, beat
from kombu.exceptions import OperationalError

from paxos_rsm.client import Client, Compare, GetResult, Lock, Op
from paxos_rsm.errors import Busy, DeadlineExceeded, LeaseLost, ResourceExhausted, Unavailable, UnknownOutcome

__all__ = ["Scheduler"]

LAST_RUN = "last-run/"
"""Prefix of the keys that hold each entry's last run time, in ISO 8601."""
CAMPAIGN_S = 10.0
"""Maximum seconds that one tick waits for the lock. Celery's health check expects regular ticks."""
RETRY_S = 2.0
"""Seconds between attempts during an outage."""
TRANSIENT = (LeaseLost, Unavailable, DeadlineExceeded, UnknownOutcome, ResourceExhausted, OperationalError)
"""Errors after which the scheduler campaigns again. Kombu raises OperationalError if the broker fails."""

log = logging.getLogger(__name__)


class Scheduler(beat.Scheduler):  # type: ignore[misc]  # Celery has no types
    """Sends the tasks of ``beat_schedule`` from one of several processes. The others are standbys.

    ::

        celery -A tasks beat -S paxos_rsm.celery:Scheduler

    It connects as ``Client()`` does, so it reads ``PAXOS_RSM_ENDPOINTS``. It also reads two Celery settings:

    - ``paxos_rsm_beat_name`` separates applications that share a cluster. The default is the name of the Celery
      application. The scheduler uses only the keys under ``celery/NAME/``.
    - ``paxos_rsm_beat_ttl_s`` is the number of seconds after which a dead leader's lock expires. The default is 10.

    A new entry starts when a leader first has it in its schedule. A changed entry keeps its last run time, and a
    removed entry loses it. Celery evaluates the schedules with the leader's clock.
    """

    def __init__(self, app: Celery, *args: Any, **kwargs: Any) -> None:
        # Celery also makes an instance for its banner, so nothing connects before the first tick.
        self._prefix = f"celery/{app.conf.get('paxos_rsm_beat_name') or app.main or 'default'}/"
        self._ttl_s = app.conf.get("paxos_rsm_beat_ttl_s", 10)
        self._client = Client()
        self._store = self._client.namespace(self._prefix)
        self._lock: Lock | None = None
        """None in a standby."""
        self._leadership = ExitStack()
        """Releases the leader's lock and its connection to the broker."""
        self._known_leader = ""
        super().__init__(app, *args, **kwargs)

    @property
    def info(self) -> str:
        """The scheduler's line in Celery's banner."""
        return f"    . store -> {self._prefix} at {','.join(self._client.endpoints)}"

    def setup_schedule(self) -> None:
        """Creates the entries from the settings."""
        self.update_from_dict(self.app.conf.beat_schedule)
        self.install_default_entries(self.app.conf.beat_schedule)

    def tick(self) -> float:
        """Campaigns, or sends a task that is due. Returns the seconds until the next tick."""
        try:
            if self._lock is None:
                self._lock = self._take_over()
            self._lock.check()
            wait_s: float = super().tick()
            return wait_s
        except Busy as busy:
            if busy.owner != self._known_leader:
                log.info("standing by; the leader of %s is %s", self._prefix, busy.owner)
                self._known_leader = busy.owner
            return 0
        except TRANSIENT as error:
            log.warning("cannot send the tasks of %s, trying again: %r", self._prefix, error)
            self._lock = None
            self._leadership.close()
            return RETRY_S

    def apply_entry(self, entry: beat.ScheduleEntry, producer: Any = None) -> None:
        """Records a run and sends its task. If the broker fails, the run stays due."""
        self._record(entry.name, entry.default_now)
        log.info("Scheduler: Sending due task %s (%s)", entry.name, entry.task)  # Celery's wording
        try:
            self.apply_async(entry, producer=producer, advance=False)
        except beat.SchedulingError as error:
            if isinstance(error.__context__, OperationalError):
                self._record(entry.name, lambda: entry.last_run_at)
                # Moves the entry to the end, so that it cannot block the others if the broker refuses only this one.
                self.schedule[entry.name] = self.schedule.pop(entry.name)
                raise error.__context__ from None
            log.exception("skipping a run of %s, because its task cannot be sent", entry.name)

    def close(self) -> None:
        """Releases the lock, so that a standby takes over at once. Celery calls this from its signal handler."""
        self._client.close()
        super().close()

    def _take_over(self) -> Lock:
        """Waits for the lock, connects to the broker, and loads the last run times."""
        owner = f"{socket.gethostname()}:{os.getpid()}"
        lock = self._store.lock("leader", ttl_s=self._ttl_s, timeout_s=CAMPAIGN_S, owner=owner)
        self._leadership.enter_context(lock)
        self._still_leads = Compare.create_revision(lock.key, "==", lock.fencing_token)

        # Celery would retry for most of an hour, although a standby may be able to reach the broker.
        connection = self.app.connection_for_write()
        self._leadership.callback(connection.collect)
        connection.ensure_connection(max_retries=len(connection.alt))
        self.producer = self.Producer(connection, auto_declare=False)

        self._load_last_runs()
        log.info("leading %s with fencing token %d", self._prefix, lock.fencing_token)
        self._known_leader = ""
        return lock

    def _load_last_runs(self) -> None:
        self.setup_schedule()  # new entries start now, not when this process became a standby
        stored = {each.key.decode(): each.value.decode() for each in self._store.scan(prefix=LAST_RUN)}
        for name, entry in self.schedule.items():
            key = f"{LAST_RUN}{name}"
            if text := stored.pop(key, None):
                # A crontab counts in the time zone of the last run, and the text has only an offset.
                last_run_at, zone = datetime.fromisoformat(text), entry.default_now().tzinfo
                entry.last_run_at = last_run_at.astimezone(zone) if zone else last_run_at
            else:  # without a record, each failover would postpone the first run
                self._store.txn([self._still_leads], [Op.put(key, entry.last_run_at.isoformat())])
        for removed in stored:
            self._store.txn([self._still_leads], [Op.delete(removed)])
        self.populate_heap()

    def _record(self, name: str, last_run_at: Callable[[], datetime]) -> None:
        """Writes a last run time. Waits until the outcome is known, because no other process sends a recorded run."""
        key = f"{LAST_RUN}{name}"
        in_doubt: set[bytes] = set()
        while True:
            value = last_run_at().isoformat().encode()
            try:
                result = self._store.txn([self._still_leads], [Op.put(key, value)], [Op.get(key)])
            except (UnknownOutcome, Unavailable, DeadlineExceeded) as error:
                if isinstance(error, UnknownOutcome):
                    in_doubt.add(value)
                if not in_doubt:
                    raise
                log.warning("cannot record the run of %s, trying again: %r", name, error)
                time.sleep(RETRY_S)
            else:
                if result.succeeded or cast(GetResult, result.responses[0]).value in in_doubt:
                    return
                raise LeaseLost(f"this process no longer holds the lock {self._prefix}leader")
