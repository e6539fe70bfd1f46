"""Decompresses the requests of a call within the server's memory budget.

A compressed message waits while earlier ones are unread, while its connection has used up ``UNPACK_BYTES``, and, if it
turns out to be large, until it has a reservation.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from enum import Enum, auto
from functools import partial
from typing import Protocol

from paxos_rsm.net.builtin.http2 import Connection
from paxos_rsm.net.builtin.limits import KIB, MIB, SMALL_BYTES
from paxos_rsm.net.builtin.memory_budget import Allocation, MemoryBudget
from paxos_rsm.net.builtin.rpc_stream import BOMB_BYTES_PER_STRIKE, BOMB_RATIO

UNPACK_BYTES = 128 * KIB
"""Bytes of small messages that are unpacked for one connection in one iteration of the event loop."""
BOMB_SHARE = 4
"""Services refuse requests above ``message_bytes_max / BOMB_SHARE``. Only those count as decompression bombs."""
PACKED_GUESS_BYTES = MIB
"""Bytes reserved for a large compressed message, whose real size is only known when it is unpacked."""


class PackedCall(Protocol):
    """A call with compressed requests: see :class:`~paxos_rsm.net.builtin.server_call.ServerCall`."""

    @property
    def is_over(self) -> bool:
        """Whether the call has ended, or the client has left."""
        ...

    @property
    def has_unread(self) -> bool:
        """Whether earlier messages are still queued for the call's handler."""
        ...

    def decompress(self, message: bytes, bytes_max: int) -> bytes | None:
        """Returns the decompressed message, or None if it exceeds ``bytes_max`` or has failed the call."""
        ...

    def pause_parsing(self) -> None:
        """Holds back the current compressed message, and the data behind it."""
        ...

    def resume_parsing(self) -> None:
        """Continues with the compressed message that was held back, and the data behind it."""
        ...

    def wait_for_memory(self, budget: MemoryBudget, size_bytes: int, resume: Callable[[], None]) -> None:
        """Requests ``size_bytes`` from the budget's request pool. Calls ``resume`` once they are reserved."""
        ...


class _Unpacking(Enum):
    """How a compressed message that was held back continues."""

    AFTER_READER = auto()
    """When the method has taken the messages before it."""
    RESERVED = auto()
    """Now, whatever its size."""


class RequestUnpacker:
    """Decides when the next compressed message of one call is decompressed.

    It keeps no reference to the call. A cycle would keep the request in memory until the garbage collector runs.
    """

    __slots__ = ("_budget", "_connection", "_next")

    def __init__(self, connection: Connection, budget: MemoryBudget) -> None:
        self._connection = connection
        self._budget = budget
        self._next: _Unpacking | None = None
        """How a message that was held back continues. None if there is none, or if it waits for the server."""

    @property
    def waits_for_server(self) -> bool:
        """Whether a message that is held back waits for memory or for its connection's turn."""
        return self._next is None

    def unpack(self, call: PackedCall, message: bytes, allocation: Allocation | None) -> bytes | None:
        """Returns the decompressed message. Returns None if the call has failed, or is paused and will try again.

        The call is paused while earlier messages are unread, while its connection has used up ``UNPACK_BYTES``, or
        until a large message has a memory reservation. ``allocation`` is the call's entry in the request pool.
        """
        connection = self._connection
        bytes_max = connection.limits.message_bytes_max
        if call.has_unread or call.is_over:
            call.pause_parsing()
            self._next = _Unpacking.AFTER_READER
        elif allocation is not None and self._next is _Unpacking.RESERVED:
            self._next = None
            unpacked = call.decompress(message, bytes_max)
            if unpacked is not None:
                if len(unpacked) > max(bytes_max // BOMB_SHARE, BOMB_RATIO * len(message)):
                    connection.strikes += len(unpacked) // BOMB_BYTES_PER_STRIKE
                allocation.count(len(unpacked))
                allocation.wait_for_client()  # the client may not have ended the request yet
            return unpacked
        elif connection.unpacked_bytes > UNPACK_BYTES:
            call.pause_parsing()
            if connection.packed is None:
                connection.packed = deque()
                asyncio.get_running_loop().call_soon(_unpack_some, connection)
            connection.packed.append(call.resume_parsing)
        elif (unpacked := call.decompress(message, min(SMALL_BYTES, bytes_max))) is not None:
            return unpacked
        elif not call.is_over:
            call.pause_parsing()
            call.wait_for_memory(self._budget, PACKED_GUESS_BYTES, partial(self._unpack_large, call))
        return None

    def _unpack_large(self, call: PackedCall) -> None:
        """Resumes a large compressed message, which now has its reservation."""
        self._next, connection = _Unpacking.RESERVED, self._connection
        call.resume_parsing()
        if connection.strikes > connection.limits.strikes_max and connection.on_strikes is not None:
            connection.on_strikes()

    def all_taken(self, call: PackedCall) -> None:
        """Resumes decompression if it was paused until the call's handler had read all earlier messages."""
        if self._next is _Unpacking.AFTER_READER:
            self._next = None
            asyncio.get_running_loop().call_soon(call.resume_parsing)


def _unpack_some(connection: Connection) -> None:
    """Resumes paused calls until they have decompressed ``UNPACK_BYTES``. The rest wait for the next loop iteration."""
    connection.unpacked_bytes = 0
    while connection.packed and connection.unpacked_bytes <= UNPACK_BYTES:
        connection.packed.popleft()()
    if connection.packed:
        asyncio.get_running_loop().call_soon(_unpack_some, connection)
    else:
        connection.packed = None
