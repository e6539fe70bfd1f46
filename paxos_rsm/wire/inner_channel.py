"""Calls to a server in the same process, without a socket.

HTTP clients of a server get their answers by such calls, so its methods see one kind of call. Each client has its own
channel, because a connection determines who calls.
"""

import asyncio
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, nullcontext
from dataclasses import replace
from typing import Any, Self, TypeAlias

from paxos_rsm.wire.channel import Channel, ChannelOptions
from paxos_rsm.wire.limits import SMALL_BYTES
from paxos_rsm.wire.rpc_server import RpcServer
from paxos_rsm.wire.rpc_stream import PREFIX_BYTES
from paxos_rsm.wire.socket_end import SocketEnd, peer_name

_LIMITS = replace(ChannelOptions().limits, stream_window_bytes=2 * SMALL_BYTES)
"""The window is small, so that responses which the caller does not take stay in the server's memory budget."""


class InnerChannel(Channel):
    """A channel to a server in the same process. Its calls carry the address and certificate of an HTTP client."""

    def __init__(
        self, server: RpcServer, peer: object = None, certificate: Mapping[str, Any] | None = None
    ) -> None:
        """``peer`` is the client's address, as a socket returns it."""
        super().__init__("localhost:0", ChannelOptions(_LIMITS))
        self.certificate = certificate
        self._server = server
        self._peer = peer
        self._client = {"peername": peer, "peercert": certificate}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self.abandon()

    def delaying_answers(self) -> AbstractContextManager[None]:
        """Returns a context manager in which the memory budget does not treat this client as a slow reader.

        Use it while responses stay unread because of the server's own work.
        """
        budget = self._server.calls.budget
        return nullcontext() if budget is None else budget.answers.delaying(peer_name(self._peer))

    async def _connect(self, end: SocketEnd) -> None:
        """Connects ``end`` to the server through a pair of in-memory transports."""
        # A window for any message: the caller has already reserved its memory (memory_budget.py).
        limits = self._server.limits
        window = limits.message_bytes_max + PREFIX_BYTES
        limits = replace(limits, first_window_bytes=window, stream_window_bytes=window)
        ours, theirs = _InnerEnd(end), _InnerEnd(self._server.connect(limits), self._client)
        ours.other, theirs.other = theirs, ours
        theirs.protocol.connection_made(theirs)
        end.connection_made(ours)


OpenChannel: TypeAlias = Callable[[object, Mapping[str, Any] | None], InnerChannel]
"""Opens a channel for a client with this address and certificate."""


class _InnerEnd(asyncio.Transport):
    """One end of an in-process connection. It needs no buffer, because HTTP/2's windows limit the data in flight."""

    other: "_InnerEnd"

    def __init__(self, protocol: SocketEnd, extra: Mapping[str, Any] | None = None) -> None:
        super().__init__(extra)
        self.protocol = protocol
        self._is_closing = False
        self._loop = asyncio.get_running_loop()

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if not self._is_closing:
            self._loop.call_soon(self.other.receive, bytes(data))

    def receive(self, data: bytes) -> None:
        """Passes bytes from the other end to the protocol, in pieces that fit its read buffer."""
        while data and not self._is_closing:
            buffer = self.protocol.get_buffer(len(data))
            size = min(len(buffer), len(data))
            buffer[:size] = data[:size]
            self.protocol.buffer_updated(size)
            data = data[size:]

    def close(self) -> None:
        if not self._is_closing:
            self._is_closing = True
            self._loop.call_soon(self.protocol.connection_lost, None)
            self._loop.call_soon(self.other.close)
            del self.other  # breaks the reference cycle

    abort = close

    def is_closing(self) -> bool:
        return self._is_closing

    def get_write_buffer_size(self) -> int:
        return 0

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Does nothing, because there is no buffer."""
