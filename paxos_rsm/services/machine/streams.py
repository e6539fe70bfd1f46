"""Runs server-streaming queries. A stream is a series of ordinary queries, each of which returns a *page*.

A page has the responses from one *run* of the generator, which sees one state. It also has the query for the next page.
Members keep nothing between runs. So a stream survives snapshots, and a ServiceChannel continues it at any member.
Streams never reach the log, so they are not in the terms.

A run blocks its member, so it has two kinds of limits:

========================  =========================================  =====================================
the run                   with a checkpoint beyond its first cursor  without one
========================  =========================================  =====================================
is full at a checkpoint   ends there, and the next run continues     fails if it has FULL_STEPS or
(``FULL_*``)                                                         FULL_BYTES; otherwise goes on
exceeds a maximum         drops the responses after that             fails with RESOURCE_EXHAUSTED
(``*_MAX``)               checkpoint, and the next run continues
========================  =========================================  =====================================

A checkpoint before its ``yield`` would lose a response at each cut. So the first cut of a list repeats the stretch
between two recent checkpoints, and fails the stream if that has fewer responses when a run begins there.
"""

import json
from collections.abc import Callable, Iterable
from hashlib import blake2b
from typing import Any, NoReturn

from google.protobuf.message import Message

from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.services.machine.context import ContextMisused, ServiceContext
from paxos_rsm.services.messages.calls import NO_ANSWER, failure
from paxos_rsm.services.messages.schema import UserMethod, wrong_message
from paxos_rsm.util.structs import mutable
from paxos_rsm.v1.servicer_pb2 import ServiceCall, ServiceResult

FULL_STEPS = 1_000
"""Number of responses, or of checkpoints, that fill a run."""
FULL_BYTES = 1 << 20
"""Bytes of responses that fill a run."""
SHORT_BYTES = 32 << 10
"""Replaces FULL_BYTES while memory is short. Small pages at all times would repeat a method's slow start."""
FULL_S = 0.01
"""Seconds after its first checkpoint at which a run is full."""

RESPONSES_MAX = 10_000
"""Maximum number of responses of a run."""
BYTES_MAX = 4 << 20
"""Maximum bytes of the responses of a run."""
RUN_S_MAX = 1.0
"""Maximum seconds of a run."""

WAS_FULL = b""
"""Ends a query's ``seen`` after a run that was cut short. It equals no hash."""
IS_CHECKED = b"checked"
"""In a query's ``seen``: an earlier run of this list has passed :meth:`StreamRun.check_cut`."""
TUPLE_PREFIX = b"tuple "
"""Precedes the JSON of a cursor that is a tuple. A sort key, for example, could not be compared with a list."""

TOO_LONG = "this stream exceeds 10,000 responses, 4 MiB or 1 s between two calls of context.checkpoint"
BAD_CURSOR = "a cursor must be JSON, or a tuple of JSON values. Use only string keys, and no inner tuples"
NO_ADVANCE = "this stream does not advance. Let the method start at context.cursor"
SKIPS = (
    "this stream would skip responses when it continues at a cursor. Call context.checkpoint after the yield"
)


@mutable
class StreamLimits:
    """What a server contributes to the limits of a run."""

    clock: Callable[[], float] = float
    """Times the runs, in seconds. The default stands still, so that simulations are repeatable."""
    is_memory_short: bool = False
    """Set while the port runs a stream whose page must be small."""


class StreamRun(ServiceContext):
    """The ``context`` of one run of a generator. It collects the responses, and makes the page.

    Invariant: a run is cut short only at a checkpoint whose cursor differs from the first. So the next run repeats no
    response, loses none, and gets further.
    """

    def __init__(self, call: ServiceCall, limits: StreamLimits) -> None:
        super().__init__(call.metadata)
        self._call = call
        self._clock = limits.clock
        self._began_at = limits.clock()
        self._enough_bytes = SHORT_BYTES if limits.is_memory_short else FULL_BYTES
        self._first_cursor = call.cursor or _encode_cursor(None)
        self._last_cursor = self._first_cursor
        """The encoded cursor of the last checkpoint."""
        self.cursor = _decode_cursor(self._first_cursor)
        self._responses: list[bytes] = []
        self._size_bytes = 0
        self._checkpoints = 0
        self._responses_at_checkpoint = 0
        self._full_at = 0.0
        """The time at which this run is full. The first checkpoint sets it."""
        self._was_cut_short = False
        self._is_checked = IS_CHECKED in call.seen
        self._stretch: tuple[bytes, bytes, int] | None = None
        """The cursors of the latest two checkpoints that have responses between them, and the number of those."""

    def checkpoint(self, cursor: Any) -> None:
        earlier_cursor, self._last_cursor = self._last_cursor, _encode_cursor(cursor)
        count = len(self._responses) - self._responses_at_checkpoint
        if count and self._checkpoints and earlier_cursor != self._last_cursor:
            self._stretch = earlier_cursor, self._last_cursor, count
        self.cursor = cursor
        if self._checkpoints == 0:
            self._full_at = self._clock() + FULL_S  # a slow start, such as a sort, must not shorten each run
            if _decode_cursor(self._last_cursor) != cursor:
                raise ContextMisused(BAD_CURSOR)
        self._checkpoints += 1
        self._responses_at_checkpoint = len(self._responses)

        steps = max(self._checkpoints, len(self._responses))
        if steps >= FULL_STEPS or self._size_bytes >= FULL_BYTES:
            self._end_if_advanced()
            self._responses.clear()  # every later run would fill up at the same place
            raise ContextMisused(NO_ADVANCE)
        if self._size_bytes >= self._enough_bytes or self._clock() >= self._full_at:
            self._end_if_advanced()

    def collect(self, method: UserMethod, responses: Iterable[Message]) -> None:
        """Runs the generator until it ends, or raises an exception."""
        for response in responses:
            if not isinstance(response, method.response_type):
                raise wrong_message(f"{method.name} must yield {method.response_type.__name__}", response)
            encoded = response.SerializePartialToString(deterministic=True)
            self._responses.append(encoded)
            self._size_bytes += len(encoded)
            is_too_large = len(self._responses) > RESPONSES_MAX or self._size_bytes > BYTES_MAX
            # The first response is never late, so that a stall of the process ends no watch.
            can_be_late = len(self._responses) > 1
            if is_too_large or (can_be_late and self._clock() - self._began_at > RUN_S_MAX):
                self._end_at_last_checkpoint()

    def check_cut(self, run: Callable[["StreamRun"], object]) -> bytes | None:
        """Returns a failure if the next run would skip responses. ``run`` calls the method with another context."""
        if not self._was_cut_short or self._is_checked or self._stretch is None:
            return None
        self._is_checked = True
        begin, end, count = self._stretch
        trial = _TrialRun(ServiceCall(metadata=self._call.metadata, cursor=begin), end)
        run(trial)
        if trial.count is not None and trial.count < count:
            return failure(StatusCode.UNKNOWN, SKIPS)
        return None

    def page(self, result: bytes) -> bytes:
        """Adds the responses to the method's result. Returns NO_ANSWER if the caller has them already."""
        page = ServiceResult(streamed=self._responses)
        if result == NO_ANSWER:  # the stream goes on
            digest = self._digest(page.SerializeToString())
            if digest in self._call.seen:
                return NO_ANSWER
            page.next_query = self._next_query(digest)
        return page.SerializeToString() + result  # protobuf merges concatenated messages

    def _next_query(self, digest: bytes) -> bytes:
        """Returns the query that continues this stream. Its ``seen`` has the hashes of pages that need no sending."""
        seen = [digest]
        if self._has_advanced():
            seen.append(self._digest(b""))  # after a step forward, most watches have nothing more
        if self._was_cut_short and self._is_checked:
            seen.append(IS_CHECKED)
        if self._was_cut_short:
            seen.append(WAS_FULL)
        self._call.cursor = self._last_cursor
        self._call.seen[:] = seen
        return self._call.SerializeToString()

    def _has_advanced(self) -> bool:
        return self._last_cursor != self._first_cursor

    def _end_if_advanced(self) -> None:
        """Ends this run by raising MethodEnded, unless the next run would be the same."""
        if self._has_advanced():
            self._was_cut_short = True
            self.retry_on_change()

    def _end_at_last_checkpoint(self) -> NoReturn:
        del self._responses[self._responses_at_checkpoint :]
        self._end_if_advanced()
        self.abort(StatusCode.RESOURCE_EXHAUSTED, TOO_LONG)

    def _digest(self, responses: bytes) -> bytes:
        return blake2b(responses + self._last_cursor, digest_size=16).digest()


class _TrialRun(StreamRun):
    """Ends at its first new checkpoint, and counts the responses if that has the cursor ``end``."""

    def __init__(self, call: ServiceCall, end: bytes) -> None:
        super().__init__(call, StreamLimits())
        self._end = end
        self.count: int | None = None

    def checkpoint(self, cursor: Any) -> None:
        if _encode_cursor(cursor) == self._end:
            self.count = len(self._responses)
        super().checkpoint(cursor)
        self._end_if_advanced()


def _encode_cursor(cursor: Any) -> bytes:
    encoded = json.dumps(cursor).encode()
    return TUPLE_PREFIX + encoded if isinstance(cursor, tuple) else encoded


def _decode_cursor(encoded: bytes) -> Any:
    cursor = json.loads(encoded.removeprefix(TUPLE_PREFIX))
    return tuple(cursor) if encoded.startswith(TUPLE_PREFIX) else cursor
