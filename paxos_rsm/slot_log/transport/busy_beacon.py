"""Sends keepalives to the peers while the event loop is busy.

While a state machine executes a long command, the event loop sends no heartbeats. The peers would elect another leader,
which would have to execute the same command. So while the loop is late, a thread tells every peer that this server is
alive, on separate connections. It cannot do so while code in C holds the interpreter lock. A loop that computes
nothing, or is late for ``BUSY_MAX_S``, counts as hung.
"""

import asyncio
import logging
import threading
import time
from collections.abc import Callable, Sequence

from paxos_rsm.net.builtin.codes import RpcError
from paxos_rsm.net.interface import RpcChannel
from paxos_rsm.net.services import path_of
from paxos_rsm.paxos.types import NodeId
from paxos_rsm.slot_log.codec.messages import parse
from paxos_rsm.slot_log.transport.options import TransportOptions
from paxos_rsm.v1 import paxos_pb2 as pb

ALIVE_METHOD = path_of("Paxos/Alive")

BUSY_MAX_S = 60.0

log = logging.getLogger(__name__)


def decode_alive(request: bytes) -> NodeId:
    """Returns the incarnation in an AliveRequest. Raises MalformedMessage."""
    return parse(pb.AliveRequest, request).incarnation


class BusyBeacon:
    """Tells the peers that this server is alive while its event loop is late."""

    def __init__(
        self,
        node: NodeId,
        late_s: Callable[[], float],
        is_loading: Callable[[], bool],
        channels: Callable[[], Sequence[RpcChannel]],
        options: TransportOptions,
    ) -> None:
        """The thread calls the three functions. ``channels`` returns one to each peer; see Transport for the others."""
        self._request = pb.AliveRequest(incarnation=node).SerializeToString()
        self._late_s = late_s
        self._is_loading = is_loading
        self._channels = channels
        self._interval_s = options.alive_interval_ms / 1000
        self._stopping = threading.Event()
        self._clock: int | None = None
        """The CPU-time clock of the event loop's thread. None if this platform has none."""
        self._cpu_s = 0.0

    def start(self) -> None:
        """Starts the thread. Called on the event loop."""
        if hasattr(time, "pthread_getcpuclockid"):
            self._clock = time.pthread_getcpuclockid(threading.get_ident())
        threading.Thread(target=self._run, name="signs-of-life", daemon=True).start()

    def stop(self) -> None:
        self._stopping.set()

    def _run(self) -> None:
        while not self._stopping.wait(self._interval_s):
            if not self._is_busy():
                continue
            try:
                asyncio.run(self._send_while_busy())
            except (OSError, RuntimeError) as error:
                # No file descriptor or thread is left, perhaps only for now.
                log.warning("cannot tell the peers that this server is busy: %s; trying again", error)

    def _is_busy(self) -> bool:
        """Whether the event loop is late because it loads a state, or computes and does not count as hung yet."""
        late_s = self._late_s()
        if late_s <= self._interval_s or self._stopping.is_set():
            return False
        return self._is_loading() or (late_s < BUSY_MAX_S and self._has_used_cpu())

    def _has_used_cpu(self) -> bool:
        """Whether the event loop's thread has used CPU time since the last call. True if that is unknown."""
        if self._clock is None:
            return True
        before, self._cpu_s = self._cpu_s, time.clock_gettime(self._clock)
        return self._cpu_s > before

    async def _send_while_busy(self) -> None:
        channels = self._channels()
        try:
            while True:
                await asyncio.gather(*map(self._send_alive, channels), asyncio.sleep(self._interval_s))
                if not self._is_busy():
                    break
        finally:
            await asyncio.gather(*(channel.close() for channel in channels))

    async def _send_alive(self, channel: RpcChannel) -> None:
        try:
            await channel.unary(ALIVE_METHOD, self._request, timeout_s=self._interval_s)
        except RpcError as error:
            log.debug("no sign of life for the peer at %s: %s", channel.target, error)
