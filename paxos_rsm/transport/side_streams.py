"""Further connections to a distant peer that catches up.

In a round trip, one TCP connection carries at most its send buffer, some 3 MB on Linux. A lost packet also stalls all
that follows it. So if parts of a snapshot or chunks of the log pile up in the outbox, side streams send them, too.
They carry nothing else. They rely on the handshake of the main stream, and end with it.

A slow link gets no side streams, because the peer requests only what the link carries (``paxos/fetch_window.py``).
"""

import asyncio
import contextlib
from collections.abc import Callable

from paxos_rsm.paxos.types import NodeId
from paxos_rsm.transport.options import TransportOptions, wire_limits
from paxos_rsm.transport.outbox import PeerOutbox
from paxos_rsm.transport.peer_frames import encode_side_of
from paxos_rsm.wire.channel import Channel, ChannelCall
from paxos_rsm.wire.codes import RpcError

SIDE_STREAM_METHOD = "/paxos_rsm.v1.Paxos/SideStream"

SIDE_STREAMS = 3
"""Number of side streams to one peer."""
BACKLOG_BYTES = 1 << 20
"""Bytes of waiting catch-up messages above which side streams are opened. Equals the smallest fetch window."""
IDLE_S = 10.0
"""Seconds without a message after which a side stream is closed, and seconds until a failed one is tried again."""


class SideStreams:
    """The side streams of one main stream."""

    def __init__(
        self,
        me: NodeId,
        outbox: PeerOutbox,
        options: TransportOptions,
        new_channel: Callable[[], Channel],
        is_proved: Callable[[ChannelCall], bool],
        on_sent: Callable[[int], None],
    ) -> None:
        """``is_proved`` judges the certificate of the other end. ``on_sent`` gets the size of each frame."""
        self._me = me
        self._outbox = outbox
        self._options = options
        self._new_channel = new_channel
        self._is_proved = is_proved
        self._on_sent = on_sent
        self._tasks: set[asyncio.Task[None]] = set()
        self._has_work = asyncio.Event()

    def help(self, distance_ms: int) -> None:
        """Lets the side streams send the catch-up messages that wait in the outbox. Opens them if many do."""
        self._has_work.set()
        while distance_ms and self._outbox.catch_up_bytes > BACKLOG_BYTES and len(self._tasks) < SIDE_STREAMS:
            task = asyncio.create_task(self._run(distance_ms), name="side-stream")
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def close(self) -> None:
        """Ends all side streams."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _run(self, distance_ms: int) -> None:
        channel = self._new_channel()
        try:
            # An older release answers UNIMPLEMENTED. The main stream then sends everything.
            with contextlib.suppress(RpcError, TimeoutError):
                call = await channel.stream(SIDE_STREAM_METHOD)
                call.connection.limits = wire_limits(self._options, distance_ms)
                async with asyncio.timeout(IDLE_S):
                    await call.write(encode_side_of(self._me))
                    is_accepted = await call.read() is not None
                if is_accepted and self._is_proved(call):
                    await self._send_until_idle(call)
                    return
        finally:
            await channel.close()
        await asyncio.sleep(IDLE_S)

    async def _send_until_idle(self, call: ChannelCall) -> None:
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
