"""The client's side of an object's lease: it requests, renews and ends the lease that ``Replicated.lease`` grants."""

import asyncio
import logging
import math
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Generic, Protocol, Self

from paxos_rsm.errors import InvalidArgument, Unavailable
from paxos_rsm.store.locking.kept_alive import KeptAlive
from paxos_rsm.util.clean_up import CleanUp, result_of
from paxos_rsm.util.os.steady_clock import steady_s
from paxos_rsm.util.tasks import as_future

if TYPE_CHECKING:
    from typing_extensions import TypeVar

    V = TypeVar("V", default=None)
else:
    from typing import TypeVar

    V = TypeVar("V")

RENEW, END = "renew lease", "end lease"
"""Names of the commands that every class with leases has. They contain a space, so no method can have them."""
IN_USE = "is in use; choose another name, or wait until it is free"
"""The end of a refusal after which the client requests the lease again, because the name's holder may have died."""
RETRY_S = 0.5
"""Seconds between such attempts."""


@dataclass(frozen=True)
class Leased(Generic[V]):
    """The result of a command that grants a lease."""

    id: int
    """The lease ID, which can serve as a fencing token. Later leases of the object have higher IDs, even after a
    restore, because an ID is at least the cluster's time in microseconds. It needs 64 bits, and is exact in JSON."""
    seconds: float
    """Seconds after which the lease expires without a keep-alive."""
    value: V = None  # type: ignore[assignment]  # V is None then
    """The leased value."""

    def __post_init__(self) -> None:
        if self.value is None:
            vars(self).pop("value", None)  # so that it is encoded as by earlier releases


class Send(Protocol):
    """Sends RENEW or END. Without ``timeout_s``, the timeout of the object applies."""

    def __call__(self, name: str, lease: int, timeout_s: float | None = None) -> Awaitable[bytes]: ...


class AsyncObjectLease(KeptAlive, Generic[V]):
    """A lease that keeps itself alive; see :meth:`AsyncObject.lease`."""

    value: V
    """The leased value, available once the lease is granted."""

    CONSEQUENCE = "The object has taken back what belonged to it, or will do so soon"
    MAY_END_IN_BLOCK = True

    def __init__(
        self,
        call: Callable[[], Awaitable[Leased[V]]],
        send: Send,
        existed: Callable[[bytes], bool],
        clean_up: CleanUp,
        subject: tuple[bytes, bytes] = (b"", b""),
        timeout_s: float | None = None,
    ) -> None:
        """``call`` grants the lease. ``existed`` decodes the answers to RENEW and END.

        ``timeout_s`` limits the wait for a name that is in use.
        """
        super().__init__()
        self.id = 0
        self.ttl_s = 0
        self.subject = subject
        """The object and the arguments of the call, encoded."""
        self._timeout_s = math.inf if timeout_s is None else timeout_s
        self._call = call
        self._send = send
        self._existed = existed
        self._clean_up = clean_up
        self._requested = False
        self._ending: Awaitable[bytes] | None = None
        """The answer to its last END."""
        self._why_void = ""
        """Why no END may be sent any more. Empty unless the cluster was replaced."""

    async def grant(self) -> Self:
        """Calls the command, and starts to keep the lease alive. Called by ``async with``.

        Returns this lease, with its ``id`` and ``value`` set. Raises the errors of :meth:`AsyncObject.call`, and
        InvalidArgument if this lease was granted before.
        """
        deadline = steady_s() + self._timeout_s
        while True:
            try:
                return await self._grant()
            except InvalidArgument as error:
                if not str(error).endswith(IN_USE) or steady_s() + RETRY_S > deadline:
                    raise
            await asyncio.sleep(RETRY_S)

    async def _grant(self) -> Self:
        """Calls the granting command once.

        If the caller is cancelled and the command still succeeds, ends the lease.
        """
        if self._requested:
            raise InvalidArgument(f"lease {self.id:x} was granted before; create a new one")
        self._requested = True
        sent_at = steady_s()
        granted = self._clean_up.keep(self._call())
        try:
            leased = await result_of(granted)
        except asyncio.CancelledError:
            granted.add_done_callback(self._end_unwanted)
            raise
        except BaseException:
            self._requested = False
            raise
        self.id, self.ttl_s, self.value = leased.id, leased.seconds, leased.value
        self._clean_up.when_closed.add(self._closed)
        self._renewed(sent_at)
        return self

    async def revoke(self) -> None:
        """Ends the lease, so that its expiry command runs now. Called at the end of ``async with``."""
        if self.id and not self._over:
            self.forget()
            self._existed(await self._clean_up.finish(partial(self._send_end, self.id), 0))

    def abandon(self) -> "asyncio.Future[bytes] | None":
        """Queues the command that ends the lease. Returns its pending result, or None if there is nothing to end."""
        if not self.id or self._over:
            return None
        self.forget()
        return self._end(self.id)

    def _end(self, lease: int) -> "asyncio.Future[bytes] | None":
        """Queues END without waiting for it. Returns its pending answer, or None if the client is closed."""
        return self._clean_up.undo(partial(self._send_end, lease))

    def _send_end(self, lease: int, timeout_s: float) -> Awaitable[bytes]:
        """Sends END. Raises Unavailable if the cluster was replaced, because the ID may now have another holder."""
        if self._why_void:
            raise Unavailable(self._why_void)
        self._ending = self._send(END, lease, timeout_s)
        return self._ending

    def _cluster_replaced(self, why: str) -> None:
        """Marks the lease as lost because the cluster was restored from a backup.

        The restored object may give the same ID to another holder, if release 0.12.0 has granted it. So this also
        cancels a queued command that would end the lease, and prevents later ones.
        """
        if self.id:
            self._lose(why)
            self._over, self._why_void = True, why
            if type(self._ending) is asyncio.Future and not self._ending.done():
                self._ending.set_exception(Unavailable(why))

    def _end_unwanted(self, granted: "asyncio.Future[Leased[V]]") -> None:
        """Ends a lease that was granted after its caller had been cancelled."""
        if not granted.cancelled() and granted.exception() is None:
            self._end(granted.result().id)

    def _closed(self) -> None:
        """Marks the lease as lost and ended when its client is closed."""
        self._lose("the client was closed", logging.INFO)
        self._over = True

    def _stop(self) -> None:
        super()._stop()
        self._clean_up.when_closed.discard(self._closed)

    def _ask(self, timeout_s: float) -> "asyncio.Future[bytes]":
        """Sends one renewal."""
        return as_future(self._send(RENEW, self.id, timeout_s))

    def _granted_s(self, answer: bytes) -> float:
        """Returns the seconds that the answer to a renewal grants, or 0 if the lease no longer exists."""
        return self.ttl_s if self._existed(answer) else 0
