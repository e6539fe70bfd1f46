"""``run_every``: in each interval, one process runs ``work`` under the lock NAME.

Intervals count from 1970 by a server's clock. The key NAME/last holds the scheduled time of the last run, in seconds::

    1766750400             this run is done, or must not be repeated
    1766750400 running     a holder of the lock has begun it; the next holder repeats it
    1766750400 repeating   the next holder repeats it only within its interval, in case the run kills its machine

Every process sleeps until the next interval, and queues for the lock if the key shows that a run is due. The first one
runs it. The others wait behind it in case it dies, and then find it done.
"""

import asyncio
import logging
import re
import statistics
from enum import Enum
from functools import partial
from typing import NamedTuple

from paxos_rsm.client.coordination.hold import HoldAttempt
from paxos_rsm.client.coordination.locks import AsyncLock
from paxos_rsm.client.coordination.runner import Runner
from paxos_rsm.client.kv.commands import to_bytes
from paxos_rsm.client.kv.txn import Compare, Op, TxnResult
from paxos_rsm.client.methods.recipe_client import RecipeClient
from paxos_rsm.client.methods.store_methods import StoreMethods
from paxos_rsm.client.types import StrOrBytes
from paxos_rsm.errors import InvalidArgument, LeaseLost
from paxos_rsm.net.services import path_of
from paxos_rsm.store.locking.queue_entries import shown
from paxos_rsm.util.arguments import checked_flag, is_seconds
from paxos_rsm.util.clean_up import is_cancelled, result_of
from paxos_rsm.v1 import admin_pb2 as pb

SLEEP_S_MAX = 60.0
"""Maximum seconds between two readings of the server's clock, which may be set or drift from the local one."""
SKEW_MS = 60_000
"""Milliseconds, beyond one interval, by which a server's clock may differ from the last run before all are asked."""
EARLY_MS_MAX = 30_000
"""Maximum milliseconds by which a process that cron has started may be early, and still count for the next interval.

Cron starts jobs on full minutes, so half a minute tolerates the most clock skew in both directions.
"""
EARLY_SHARE = 0.1
"""The same limit as a fraction of the interval. The lower limit applies."""

log = logging.getLogger(__name__)


class RunState(Enum):
    DONE = b""
    RUNNING = b" running"
    REPEATING = b" repeating"


class ScheduledRun(NamedTuple):
    """A run, as the key NAME/last records it."""

    at_ms: int
    state: RunState
    revision: int
    """Revision of the key when it was last read or written; 0: it does not exist."""


class Timetable:
    """Decides which run is due, and records its beginning and its end while the caller holds the lock NAME.

    Each write is conditional on the lock and on the record that was read, so a former holder cannot overwrite the
    record of a later run. With ``repeat``, the next holder repeats a run that was not finished.
    """

    started_at: float | None = None
    """For a process that cron has started, the event loop's time at its start.

    That time selects the interval, however long the process then waits for the lock.
    """

    def __init__(
        self, client: StoreMethods, name: StrOrBytes, interval_s: float, repeat: bool = True
    ) -> None:
        if not is_seconds(interval_s) or not 0.001 <= interval_s < 1e12:
            raise InvalidArgument(f"interval_s={interval_s!r} is not a time of at least 0.001 seconds")
        self._client, self._key = RecipeClient(client), to_bytes(name, "a name") + b"/last"
        self._interval_ms = round(interval_s * 1000)
        self._repeat = checked_flag("repeat", repeat)

    async def begin(self, lock: AsyncLock | HoldAttempt) -> ScheduledRun | None:
        """Records the beginning of the run that is due. Returns None if none is."""
        if (run := (await self.next_run())[0]) is None:
            return None
        self._is_held = Compare.create_revision(lock.key, "==", lock.fencing_token)
        if not (begun := await self._record(run)):
            raise LeaseLost(f"the run was not begun: the lock is lost, or {shown(self._key)} was changed")
        return run._replace(revision=begun.revision)

    async def finish(self, run: ScheduledRun) -> bool:
        """Records that a run is done. Idempotent, and continues if the caller is cancelled.

        Records nothing if the lock's key is gone, because the work may have noticed the loss and ended early. Always
        returns True, which tells ``Retries.until`` to stop.
        """
        if run.state is not RunState.DONE:
            await result_of(self._client.core.clean_up.keep(self._record(run._replace(state=RunState.DONE))))
        return True

    async def _record(self, run: ScheduledRun) -> TxnResult:
        """Writes the run to NAME/last, if the lock is still held and that key is unchanged."""
        value = (b"%.3f" % (run.at_ms / 1000)).removesuffix(b".000") + run.state.value
        is_unchanged = Compare.mod_revision(self._key, "==", run.revision)
        return await self._client.api.txn([self._is_held, is_unchanged], [Op.put(self._key, value)])

    async def next_run(self, timeout_s: float | None = None) -> tuple[ScheduledRun | None, int]:
        """Returns ``(run, 0)`` if a run is due or running, or else ``(None, milliseconds to wait)``. Needs no lock."""
        last = await self._read_last_run(timeout_s)
        now_ms = await clock_ms(self._client)
        current_ms, next_ms = self.interval_at(now_ms)
        # 1. If the clock disagrees with the last run, ask all servers.
        tolerance_ms = next_ms - current_ms + SKEW_MS
        if last.revision and abs(now_ms - last.at_ms) > tolerance_ms:
            now_ms = await clock_ms(self._client, median=True)
        is_in_future = last.at_ms > now_ms + tolerance_ms
        # 2. A process that cron has started counts from its start, and may be slightly early.
        if self.started_at is not None:
            now_ms -= int((asyncio.get_running_loop().time() - self.started_at) * 1000)
            now_ms += min(int(self._interval_ms * EARLY_SHARE), EARLY_MS_MAX)
        current_ms, next_ms = self.interval_at(now_ms)
        # 3. Repeat an unfinished run, or else begin the run of the current interval.
        if self._repeat and last.state is not RunState.DONE and not is_in_future:
            repeats_late = last.state is RunState.RUNNING and self.started_at is None
            if repeats_late or last.at_ms >= current_ms:
                return ScheduledRun(last.at_ms, RunState.REPEATING, last.revision), 0
        is_due = is_in_future or not last.revision or last.at_ms < current_ms
        if is_due and self._may_begin(current_ms, now_ms):
            if is_in_future:
                log.warning("a clock was wrong: %s is in the future; the schedule restarts", shown(self._key))
            state = RunState.RUNNING if self._repeat else RunState.DONE
            return ScheduledRun(current_ms, state, last.revision), 0
        return None, next_ms - now_ms

    def interval_at(self, now_ms: int) -> tuple[int, int]:
        """Returns the last scheduled time up to ``now_ms``, and the next one."""
        current_ms = now_ms - now_ms % self._interval_ms
        return current_ms, current_ms + self._interval_ms

    def _may_begin(self, at_ms: int, now_ms: int) -> bool:
        """Whether the due run that was scheduled for ``at_ms`` may begin. A subclass overrides this to skip runs."""
        return True

    async def _read_last_run(self, timeout_s: float | None) -> ScheduledRun:
        """Reads and parses the key NAME/last.

        If it does not exist, returns a finished run at time 0 with revision 0.
        """
        found = await self._client.api.get(self._key, timeout_s=timeout_s)
        value = b"0" if found.value is None else found.value
        if not (parts := re.fullmatch(rb"(\d{1,15}(?:\.\d+)?)(| running| repeating)", value)):
            raise InvalidArgument(f"{shown(self._key)} holds no time; delete it, or use another name")
        return ScheduledRun(round(float(parts[1]) * 1000), RunState(parts[2]), found.mod_revision)


async def clock_ms(client: RecipeClient, *, median: bool = False) -> int:
    """Returns the time of one server, or the median of all."""
    ask, timeout_s = client.core.calls.ask, client.timeout()
    if not median:
        status = await ask(path_of("Admin/Status"), pb.StatusRequest(), pb.StatusResponse, timeout_s)
        return status.at_ms
    overview = await ask(path_of("Admin/Overview"), pb.OverviewRequest(), pb.OverviewResponse, timeout_s)
    return statistics.median_low(server.at_ms for server in overview.servers if server.at_ms)


def _warn_of_repeat(lock: HoldAttempt) -> None:
    """Warns that the next holder may repeat the run, if the lock was lost because of ``max_hold_s``."""
    if lock.has_exceeded_max_hold:
        log.warning(
            "the overdue run of %s may be repeated; raise max_hold_s, or pass repeat=False", lock.claim
        )


async def follow(timetable: Timetable, runner: Runner) -> None:
    """Runs ``work`` whenever a run is due and this process is the first to get the lock."""

    async def attempt() -> bool:
        """Sleeps if no run is due, or else competes for it. Returns False if ``work`` was interrupted."""
        if wait_ms := (await timetable.next_run())[1]:
            await asyncio.sleep(min(wait_ms / 1000, SLEEP_S_MAX))
            return True
        async with runner.lock(runner.name) as lock:
            if (run := await timetable.begin(lock)) is None:
                return True
            if run.state is not RunState.DONE:
                lock.on_lost.append(_warn_of_repeat)
            interval_s = (timetable.interval_at(run.at_ms)[1] - run.at_ms) / 1000
            if finished := await runner.work(lock, run.at_ms / 1000, interval_s=interval_s):
                await runner.retry(partial(timetable.finish, run))
            return finished

    while not is_cancelled():
        await runner.retry(attempt)
