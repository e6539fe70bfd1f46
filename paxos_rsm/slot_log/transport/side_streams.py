"""Further connections to a distant peer that catches up.

In a round trip, one TCP connection carries at most its send buffer, some 3 MB on Linux. A lost packet also stalls all
that follows it. So if parts of a snapshot or chunks of the log pile up in the outbox, side streams send them, too.
They carry nothing else. They rely on the handshake of the main stream, and end with it.

A narrow link gets no side streams. The main stream would keep only a quarter of it, so heartbeats would be late.
"""

import asyncio
import contextlib
import math
from collections.abc import Callable

from paxos_rsm.net.builtin.codes import RpcError
from paxos_rsm.net.interface import OutgoingCall, RpcChannel
from paxos_rsm.net.services import path_of
from paxos_rsm.paxos.types import NodeId
from paxos_rsm.slot_log.transport.options import TransportOptions, wire_limits
from paxos_rsm.slot_log.transport.outbox import PeerOutbox
from paxos_rsm.slot_log.transport.peer_frames import encode_side_of
from paxos_rsm.util.tasks import start_task

SIDE_STREAM_METHOD = path_of("Paxos/SideStream")

SIDE_STREAMS = 3
"""Number of side streams to one peer."""
BACKLOG_BYTES = 1 << 20
"""Bytes of waiting catch-up messages above which side streams are opened."""
WIDE_BYTES = 1 << 20
"""Bytes that the link must carry within one period before side streams are opened. At a quarter of that rate, a
heartbeat waits less than a period in the socket."""
PERIOD_ROUND_TRIPS = 3
"""Round trips in a period. The election timeout for a distant member has more."""
PERIOD_S_MIN = 0.5
"""Minimum seconds of a period."""
IDLE_S = 10.0
"""Seconds without a message after which a side stream is closed, and seconds until a failed one is tried again."""


class SideStreams:
    def __init__(
        self,
        me: NodeId,
        outbox: PeerOutbox,
        options: TransportOptions,
        new_channel: Callable[[], RpcChannel],
        is_proved: Callable[[OutgoingCall], bool],
        on_sent: Callable[[int], None],
        on_failed: Callable[[Exception], None],
    ) -> None:
        """``is_proved`` judges the certificate of the other end. ``on_sent`` gets the size of each frame."""
        self._me = me
        self._outbox = outbox
        self._options = options
        self._new_channel = new_channel
        self._is_proved = is_proved
        self._on_sent = on_sent
        self._on_failed = on_failed
        self._period_ends_at = -math.inf
        self._sent_before_period_bytes = 0
        self._tasks: list[asyncio.Task[None]] = []
        self._has_work = asyncio.Event()

    def help(self, rtt_ms: int, sent_bytes: int) -> None:
        """Lets the side streams send the catch-up messages that wait in the outbox. Opens them if many do.

        ``sent_bytes`` is the total that was sent to the peer.
        """
        self._has_work.set()
        is_wide = self._count_in_period(rtt_ms, sent_bytes) >= WIDE_BYTES
        if rtt_ms and is_wide and self._outbox.catch_up_bytes > BACKLOG_BYTES:
            while len(self._tasks) < SIDE_STREAMS:
                task = start_task(self._run(rtt_ms), name="side-stream")
                self._tasks.append(task)
                task.add_done_callback(self._ended)

    def _count_in_period(self, rtt_ms: int, sent_bytes: int) -> int:
        """Returns the bytes that were sent in the current period. Begins the next period if that one is over."""
        now = asyncio.get_running_loop().time()
        if now >= self._period_ends_at:
            self._period_ends_at = now + max(PERIOD_S_MIN, PERIOD_ROUND_TRIPS * rtt_ms / 1000)
            self._sent_before_period_bytes = sent_bytes
        return sent_bytes - self._sent_before_period_bytes

    def _ended(self, task: "asyncio.Task[None]") -> None:
        self._tasks.remove(task)
        if not task.cancelled() and isinstance(error := task.exception(), Exception):
            self._on_failed(error)

    async def close(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _run(self, rtt_ms: int) -> None:
        """Opens one side stream and uses it until it is idle. After a failure, waits to delay the next attempt."""
        channel = self._new_channel()
        try:
            # If the side stream fails, the main stream sends everything.
            with contextlib.suppress(RpcError, TimeoutError):
                call = await channel.stream(SIDE_STREAM_METHOD)
                call.set_limits(wire_limits(self._options, rtt_ms))
                async with asyncio.timeout(IDLE_S):
                    await call.write(encode_side_of(self._me))
                    is_accepted = await call.read() is not None
                if is_accepted and self._is_proved(call):
                    await self._send_until_idle(call)
                    return
        finally:
            await channel.close()
        await asyncio.sleep(IDLE_S)

    async def _send_until_idle(self, call: OutgoingCall) -> None:
        """Sends catch-up messages from the outbox, until there has been none for IDLE_S."""
        while not call.is_over:
            if (cutter := self._outbox.take_catch_up()) is not None:
                while not cutter.done:
                    frame = cutter.next_frame()
                    self._on_sent(len(frame))
                    await call.write(frame)
                continue
            self._has_work.clear()
            try:
                async with asyncio.timeout(IDLE_S):
                    await self._has_work.wait()
            except TimeoutError:
                return
