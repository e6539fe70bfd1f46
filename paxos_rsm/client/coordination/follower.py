"""Keeps a copy of the keys below a prefix in memory. Views and groups are built on it.

1. Read all keys at one revision.
2. Watch from the next revision. The watch continues through outages, and its progress tells the age of the copy.
3. If the watch ends, for example after a compaction or a restore, back off and begin again at step 1.

Requests in the background have no timeout, because starting again would make a slow server send all keys again.

Each change makes a new dict, which is never changed afterwards. So any thread may read the copy without a lock, and
sees only whole transactions.

A child process inherits the copy, and begins at step 1 when it first uses it.
"""

import asyncio
import logging
import math
import random
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Generic, NoReturn, TypeVar

from paxos_rsm.client.core import running_loop
from paxos_rsm.client.kv.commands import ALL_KEYS, range_bounds
from paxos_rsm.client.methods.recipe_client import RecipeClient
from paxos_rsm.client.types import KeyValue
from paxos_rsm.client.watches.subscription import Subscription, WatchEvent
from paxos_rsm.client.watches.watch import AsyncWatch
from paxos_rsm.errors import ClientError, Compacted, DeadlineExceeded, Unavailable
from paxos_rsm.store.locking.queue_entries import shown
from paxos_rsm.util.arguments import checked_wait
from paxos_rsm.util.os.forks import after_fork, reset_if_forked
from paxos_rsm.util.os.steady_clock import steady_s
from paxos_rsm.util.tasks import start_task
from paxos_rsm.v1.watch_pb2 import WatchCreateRequest

E = TypeVar("E")

PAUSE_S_MIN = 0.05
PAUSE_S_MAX = 2.0
"""Limits of the seconds between two attempts after an error."""
REFRESH_S = 1.0
"""Maximum seconds that the first use in a child process waits for current values."""

log = logging.getLogger(__name__)


def back_off() -> Iterator[float]:
    """Yields the seconds of an exponential back-off with jitter."""
    pause_s = PAUSE_S_MIN
    while True:
        yield random.uniform(pause_s / 2, pause_s)
        pause_s = min(2 * pause_s, PAUSE_S_MAX)


class Follower(Generic[E]):
    """A local copy of the keys below one prefix, which a background task keeps current.

    Invariant: ``copy`` shows the prefix at one revision. It is replaced as a whole and never modified, so other threads
    need no lock. Its keys are relative to the prefix, and bytes that are not UTF-8 become surrogates.

    ``convert`` gets a new version of a key and its present entry, and returns the new entry or None for no entry.
    """

    def __init__(
        self, client: RecipeClient, prefix: bytes, convert: Callable[[KeyValue, E | None], E | None]
    ) -> None:
        self._client = client
        self._prefix = prefix
        self._convert = convert
        self.copy: tuple[dict[str, E], int] = {}, 0
        """The entries and their revision, 0 at first. The dict stays the same object while no entry changes."""
        self.is_stopped = self.starts_empty = False
        self.in_child: Callable[[], object] | None = None
        """Called when a child process first uses the client."""
        self._restores = 0
        """Number of restores that the client had followed when the copy was read."""
        self._read_at = -math.inf
        self._watch: Subscription | None = None
        self._task: asyncio.Task[None] | None = None
        self._changed = asyncio.Event()
        self._is_inherited = False
        self._inherited: list[object] = []
        """The parent's tasks, which must not be garbage-collected in a child."""
        after_fork(self, Follower._forked)

    @property
    def entries(self) -> dict[str, E]:
        return self.copy[0]

    @property
    def age_s(self) -> float:
        """Seconds since a server last confirmed the copy."""
        watch = self._watch
        confirmed_at = -math.inf if watch is None else min(watch.confirmed_at, watch.unapplied_since)
        return steady_s() - max(self._read_at, confirmed_at)

    async def start(self, timeout_s: float | None, wait: bool = True) -> None:
        """Starts the task that updates the copy until :meth:`stop` is called or the client is closed.

        With ``wait``, first reads all keys, and raises the error if that fails. ``timeout_s`` applies to each page.
        """
        self.starts_empty = not wait
        if wait:
            await self._read(timeout_s)
        if not self.is_stopped:
            self._start_task(wait)

    def _start_task(self, is_read: bool) -> None:
        """Starts the background task, whose end stops the follower. ``is_read`` skips its first read."""
        self._client.core.on_close(self.stop)
        self._task = start_task(self._follow(is_read), name="paxos_rsm client follower")
        self._task.add_done_callback(lambda done: self.stop() if done is self._task else None)

    def stop(self) -> None:
        """Stops the updates permanently, and wakes the callers of :meth:`until`. The copy stays readable."""
        reset_if_forked()
        self.is_stopped, self._is_inherited = True, False
        self._client.core.closers.pop(self.stop, None)
        if self._task is not None:
            self._task.cancel()
        self.wake_waiters()

    def soon(self, call: Callable[[], None]) -> None:
        """Calls ``call`` on the event loop that follows the prefix, if there is one. Thread-safe."""
        reset_if_forked()
        if self._task is not None:
            with suppress(RuntimeError):  # the loop is closed
                self._task.get_loop().call_soon_threadsafe(call)

    async def until(self, condition: Callable[[], object], timeout_s: float | None = None) -> None:
        """Waits until the copy meets ``condition``. Raises DeadlineExceeded, or Unavailable if it is stopped."""
        self.resume()
        try:
            async with asyncio.timeout(checked_wait(timeout_s)):
                while not (self.is_stopped or condition()):
                    await self._changed.wait()
        except TimeoutError:
            raise DeadlineExceeded(f"{shown(self._prefix)} has not changed within {timeout_s:g} s") from None
        if self.is_stopped and not condition():
            raise Unavailable(f"{shown(self._prefix)} is not followed: it or its client was closed")

    async def reach(self, revision: int, timeout_s: float | None = None) -> None:
        """Waits until the copy includes a revision that a server has just reported."""
        restores = self._current_restores  # a restore replaces the history, and may lower the revision
        await self.until(lambda: (self._restores, self.copy[1]) >= (restores, revision), timeout_s)

    @property
    def _current_restores(self) -> int:
        """Number of times that the client has seen its cluster replaced by one restored from a backup."""
        return self._client.core.session.cluster.replacements

    def _forked(self) -> None:
        """Marks the copy as inherited in a forked child, which resumes following at its first use."""
        self._inherited.append(self._task)
        self._is_inherited = self._is_inherited or (self._task is not None and not self.is_stopped)
        self._read_at, self._watch = steady_s() - self.age_s, None
        self._task, self._changed = None, asyncio.Event()
        if self.in_child is not None:  # the client is older than this object, so it has its new session
            self._client.core.session.at_first_use.append(self.in_child)

    @property
    def is_inherited(self) -> bool:
        """Whether the copy is still that of the parent process."""
        reset_if_forked()
        return self._is_inherited

    def resume(self) -> None:
        """Restarts the background task in a forked child. Does nothing in other processes, or outside an event loop."""
        is_due = self.is_inherited and self._task is None and not self._client.core.closed
        if is_due and running_loop() is not None:
            self._start_task(is_read=False)

    async def refresh(self) -> None:
        """Resumes following in a child process, and waits briefly for current values."""
        with suppress(DeadlineExceeded):
            await self.until(lambda: not self._is_inherited, REFRESH_S)
        self._is_inherited = False

    async def _follow(self, is_read: bool) -> None:
        """Reads and watches the prefix, and starts again after each error. ``is_read`` skips the first read."""
        pauses, reported = back_off(), ""
        while True:
            try:
                if not is_read:
                    # A small read waits out any outage, which must not count towards the age of the new copy.
                    await self._client.api.get(self._prefix + b"\0", timeout_s=math.inf)
                    await self._read(math.inf)
                await self._apply_changes()
            except ClientError as error:
                if self._watch is not None and self._watch.confirmed_at > self._read_at:
                    pauses, reported = back_off(), ""
                # The transport reports outages. Other errors, such as a lost permission, need an operator.
                is_expected = isinstance(error, Compacted | Unavailable | DeadlineExceeded)
                level = logging.INFO if is_expected or str(error) == reported else logging.WARNING
                log.log(level, "cannot update the local copy of %s; retrying: %s", shown(self._prefix), error)
                reported = str(error)
            self._read_at, self._watch, is_read = steady_s() - self.age_s, None, False
            await asyncio.sleep(next(pauses))

    async def _read(self, timeout_s: float | None) -> None:
        """Replaces the copy by all keys at one revision."""
        asked_at, restores = steady_s(), self._current_restores
        scan, entries = self._client.api.scan(prefix=self._prefix, timeout_s=timeout_s), dict[str, E]()
        async for kv in scan:
            name = self._name(kv)
            if (entry := self._convert(kv, self.entries.get(name))) is not None:
                entries[name] = entry
        if restores != self._current_restores:
            return await self._read(timeout_s)  # some pages may be from before a restore
        self._publish(entries, scan.revision)
        self._restores, self._read_at, self._is_inherited = restores, asked_at, False
        return None

    async def _apply_changes(self) -> NoReturn:
        """Watches the prefix from the revision of the copy, and applies the events until an error occurs."""
        client = self._client
        key, end = client.namespace.bounds(range_bounds(None, None, self._prefix) or ALL_KEYS)
        request = WatchCreateRequest(key=key, range_end=end, progress_notify=True, fragment=True)
        request.start_revision = self.copy[1] + 1
        self._watch = subscription = Subscription(request, client.namespace.length, needs_age=True)
        async with AsyncWatch(client.core.watches, subscription, math.inf) as watch:
            while self._restores == self._current_restores:
                self._apply(await watch.next_batch(sys.maxsize))  # the buffer has only whole revisions
                subscription.unapplied_since = math.inf
        raise Compacted("a restored cluster has replaced the one that was read")

    def _apply(self, events: list[WatchEvent]) -> None:
        """Publishes a new copy with the changes of ``events``."""
        changes = [event for event in events if event.kind != "progress"]
        entries = dict(self.entries) if changes else self.entries
        for event in changes:
            name = self._name(event.kv)
            entry = self._convert(event.kv, entries.get(name)) if event.kind == "put" else None
            if entry is None:
                entries.pop(name, None)
            else:
                entries[name] = entry
        self._publish(entries, events[-1].revision)

    def _publish(self, entries: dict[str, E], revision: int) -> None:
        """Replaces the copy. Keeps the old dict if it is equal, so that readers can detect changes by identity."""
        is_same = entries is self.entries or entries == self.entries
        self.copy = self.entries if is_same else entries, revision
        self.wake_waiters()

    def wake_waiters(self) -> None:
        """Makes the callers of :meth:`until` check their conditions again."""
        self._changed.set()
        self._changed.clear()

    def _name(self, kv: KeyValue) -> str:
        return kv.key[len(self._prefix) :].decode(errors="surrogateescape")
