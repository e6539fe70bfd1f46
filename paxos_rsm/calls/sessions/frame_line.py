"""Back-pressure for the frames of session streams.

The server takes a frame while few bytes wait for the log. Streams queue for that capacity in a *line*, frame by frame.
A session with very little in flight does not wait.
"""

import asyncio
from typing import Protocol

from paxos_rsm.slot_log.replica.frames.local_sessions import SMALL_FRAME_BYTES
from paxos_rsm.slot_log.replica.handle import ReplicaHandle

FRAMES_SHARE = 0.75
"""Share of the limit for pending bytes that busy sessions can use. The rest is for other sessions and unary calls."""


class FrameSource(Protocol):
    """A stream that submits frames."""

    @property
    def pending_bytes(self) -> int:
        """Bytes of the stream's frames that have no results yet."""

    def admit(self) -> None:
        """Submits the frame that has waited in the line."""


class FrameLine:
    """The streams of a server that wait for capacity."""

    def __init__(self, replica: ReplicaHandle, pending_bytes_max: int) -> None:
        self._frames = replica.frames
        self._pending_bytes_max = pending_bytes_max
        self.waiting: dict[FrameSource, int] = {}
        """The streams in order of admission, with the bytes of their next frames."""
        self.is_closed = False
        self._admission_is_due = False
        replica.watch_applied(self._admit_soon)

    def join(self, stream: FrameSource, size_bytes: int) -> None:
        self.waiting[stream] = size_bytes

    def leave(self, stream: FrameSource) -> None:
        self.waiting.pop(stream, None)
        self._admit_soon()

    def close(self) -> None:
        """Admits all streams soon, because the server is stopping."""
        self.is_closed = True
        self._admit_soon()

    def has_capacity(self, stream: FrameSource, size_bytes: int) -> bool:
        """Whether the stream may submit a frame now. Busy streams take turns, and get only a share of the limit."""
        waiting_bytes, bytes_max = self._frames.pending_bytes, self._pending_bytes_max
        if stream.pending_bytes + size_bytes > SMALL_FRAME_BYTES:
            if next(iter(self.waiting), stream) is not stream:
                return False
            bytes_max = int(FRAMES_SHARE * bytes_max)
        return not waiting_bytes or waiting_bytes + size_bytes <= bytes_max

    def _admit_soon(self) -> None:
        if self.waiting and not self._admission_is_due:
            self._admission_is_due = True
            asyncio.get_running_loop().call_soon(self._admit)  # a turn may be in progress

    def _admit(self) -> None:
        """Resumes the streams in the line while there is capacity. A stopping server refuses their frames."""
        self._admission_is_due, has_admitted = False, True
        while has_admitted:
            has_admitted = False
            for stream, size_bytes in list(self.waiting.items()):
                if stream in self.waiting and (self.is_closed or self.has_capacity(stream, size_bytes)):
                    del self.waiting[stream]
                    stream.admit()
                    has_admitted = True
