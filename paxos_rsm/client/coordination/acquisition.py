"""The caller's wait for a hold: its timeout, the pauses between retries, and the error that names the true cause."""

import asyncio
import logging
import math
from collections.abc import Callable
from typing import TypeVar

from paxos_rsm.client.coordination.hold_request import HoldRequest
from paxos_rsm.client.coordination.remote_kv import RemoteKv
from paxos_rsm.errors import Busy, ClientError, DeadlineExceeded, ResourceExhausted
from paxos_rsm.store.locking.admission import FIRST
from paxos_rsm.store.locking.kept_alive import TRANSIENT
from paxos_rsm.store.locking.lock_queue import LockQueue

T = TypeVar("T")

PAUSE_S = 0.1
PAUSE_S_MAX = 1.0
"""Seconds before the second retry, and the limit of the exponential back-off. The first retry is immediate."""
ANSWER_S = 1.5
ANSWER_TRIPS = 10
"""A caller with a timeout of 0 waits ANSWER_S seconds plus this many round trips for a server to reply."""
FIRST_TRIP_S = 0.3
"""Assumed round-trip time, in seconds, of a server that has neither answered nor failed yet."""
CLEANUP_S = 1.0
"""Seconds without a reply after which a refused caller stops waiting for its key's removal or the holder's name."""
WARN_AGAIN_S = 60.0
"""Minimum seconds between two warnings about failed attempts."""

log = logging.getLogger(__name__)


class Acquisition:
    """A caller's wait for one hold. The future ``token`` gets the fencing token or the error.

    At the timeout, ``abort`` is called with the error to raise, or with None if the cause is not known yet.
    """

    def __init__(
        self, claim: HoldRequest, timeout_s: float | None, abort: Callable[[ClientError | None], None]
    ):
        """Starts the timer. With ``timeout_s=None``, the client's timeout applies until the hold is queued."""
        self._claim, self._timeout_s, self._abort = claim, timeout_s, abort
        self._session = claim.client.core.session.here
        self.loop = self._session.running_loop()
        self.token: asyncio.Future[int] = self.loop.create_future()
        self._is_key_gone: asyncio.Future[None] | None = None
        self._has_waited = False
        self._cause: ClientError | None = None
        """The reason for the last retry, until the hold is in the queue again."""
        self._pause_s = 0.0
        self._timer: asyncio.TimerHandle | None = None
        if timeout_s is None:
            self._set_timer(claim.client.timeout(), self._no_answer)
        elif timeout_s <= 0:
            self._set_timer(ANSWER_S, self._allow_round_trips)
        else:
            self._set_timer(timeout_s, lambda: abort(self._exhaustion_error()))

    def _set_timer(self, seconds: float, call: Callable[[], None] = lambda: None) -> None:
        """Replaces the running timer. ``math.inf`` only cancels it."""
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self.loop.call_later(seconds, call) if seconds < math.inf else None

    def _allow_round_trips(self) -> None:
        """Extends the wait of a caller with a timeout of 0 by a few round trips, for distant servers."""
        ring = self._session.ring
        trip_s = ring.round_trip_s or (0 if ring.failures else FIRST_TRIP_S)
        self._set_timer(ANSWER_TRIPS * trip_s, self._no_answer)

    def _no_answer(self) -> None:
        """Aborts the hold, because no server has admitted or queued it in time."""
        self._abort(self._exhaustion_error() or self._session.deadline_error())

    def _exhaustion_error(self) -> ClientError | None:
        """Returns ResourceExhausted if the last attempt failed for lack of capacity, as with a full store.

        Returns None after any other failure, and during an outage, which is then the better explanation.
        """
        if isinstance(self._cause, ResourceExhausted) and not self._session.trouble:
            return ResourceExhausted(f"{self._claim} was not acquired: {self._cause}")
        return None

    def queued(self) -> None:
        """Records that the hold waits behind others. From now on, a caller without a timeout outlasts any outage."""
        self._has_waited, self._cause, self._pause_s = True, None, 0
        if self._timeout_s is None:
            self._set_timer(math.inf)

    def note_retry(self, cause: ClientError | None) -> None:
        """Records and logs why an attempt has failed. A full store is logged as a warning, at a limited rate."""
        core, level, self._cause = self._claim.client.core, logging.INFO, cause
        if isinstance(cause, ResourceExhausted) and self.loop.time() >= core.locks_quiet_until:
            level, core.locks_quiet_until = logging.WARNING, self.loop.time() + WARN_AGAIN_S
        log.log(level, "could not acquire %s, trying again: %s", self._claim, cause)

    def next_pause_s(self) -> float:
        """Returns the seconds to wait before the next retry: 0 at first, and then an exponential back-off."""
        pause_s, self._pause_s = self._pause_s, min(2 * self._pause_s or PAUSE_S, PAUSE_S_MAX)
        return pause_s

    def succeed(self, token: int) -> None:
        self._set_timer(math.inf)
        settle(self.token, token, None)

    def fail(self, error: ClientError | None) -> None:
        """Makes the caller's wait raise ``error``. None means a timeout whose cause must still be found.

        Busy and such timeouts first wait for the removal of the key, which could block the caller's next attempt.
        """
        self._set_timer(math.inf)
        if error is None or isinstance(error, Busy):
            self._is_key_gone = self.loop.create_future()
            self._claim.client.core.clean_up.keep(self._fail_after_removal(error, self._is_key_gone))
        else:
            settle(self.token, 0, error)

    def key_is_gone(self) -> None:
        """Lets a :meth:`fail` that waits for the removal of the key continue."""
        if self._is_key_gone is not None:
            self._is_key_gone.set_result(None)

    async def _fail_after_removal(
        self, error: ClientError | None, is_key_gone: "asyncio.Future[None]"
    ) -> None:
        """Waits for the removal of the key while the session makes progress, and then fails the caller."""
        answered = None
        while not is_key_gone.done() and answered != self._session.answered:
            answered = self._session.answered  # the removal may be behind thousands of others
            await asyncio.wait([is_key_gone], timeout=CLEANUP_S)
        settle(self.token, 0, error or await self._timeout_error(is_key_gone.done()))

    async def _timeout_error(self, is_key_gone: bool) -> ClientError:
        """Reads the queue to explain a timeout: Busy if others held the lock, or DeadlineExceeded after an outage."""
        claim, waited_s = self._claim, self._timeout_s or 0
        rule = FIRST if self._has_waited else claim.admission  # FIRST reads only one key
        queue = LockQueue(RemoteKv(claim.client, CLEANUP_S), claim.name, rule)
        try:
            front, _ = await queue.front()
            if queue.blockers(front) or self._has_waited:
                return claim.busy(front[0].value if front else b"", waited_s)
        except TRANSIENT:
            if is_key_gone and self._has_waited and self._cause is None:
                return claim.busy(b"", waited_s)
        except ClientError as error:
            return error
        cause = self._session.trouble or self._cause
        text = f"{claim} was not acquired within {waited_s:g} s: no server answers in time"
        return DeadlineExceeded(f"{text}; the last error: {cause}" if cause else text)


def settle(future: "asyncio.Future[T]", result: T, error: ClientError | None) -> None:
    """Completes ``future`` with ``error``, or with ``result`` if there is none. Does nothing if it is already done."""
    if future.done():
        return
    if error is None:
        future.set_result(result)
    else:
        future.set_exception(error)
        future.exception()  # asyncio would log it if the caller has gone
