"""Encodes large answers in steps, and once for equal reads.

Each reader has passed its own read index and its own check of rights, and has begun its own read. So it knows the
*version* of the state that must answer it. If an equal read is being encoded::

    of the same version    the reader gets the same parts
    of an older version    the reader waits for its end, and then reads again, together with all others that waited

So no reader gets older data than it would have read alone, and a crowd of readers costs about two answers.

Most answers of few keys are encoded in one step, because large values are not copied. A longer one must reserve
memory (``net/builtin/memory_budget.py``) to continue. Each recipient also reserves memory before the answer is sent to
it.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Hashable, Iterator
from contextlib import suppress
from dataclasses import field
from functools import partial
from typing import NamedTuple

from paxos_rsm.calls.pace import Pace
from paxos_rsm.net.builtin.limits import MIB
from paxos_rsm.net.builtin.memory_budget import CHECK_S
from paxos_rsm.net.builtin.server_call import ServerCall
from paxos_rsm.util.structs import mutable
from paxos_rsm.util.tasks import start_task

FREE_STEPS = 8
"""Number of steps that need no memory reservation."""
GUESS_BYTES = 32 * MIB
"""Bytes to reserve for the further steps. The size of an answer is only known at its end."""


class Recipient(NamedTuple):
    """A call that waits for a large answer. Unless the call is over by then, one of its functions is called, once."""

    call: ServerCall
    encoded: Callable[[list[bytes]], None]
    """Takes the parts, and must not change them."""
    failed: Callable[[Exception], None]


class Reading(NamedTuple):
    """The read that an answer belongs to."""

    request: Hashable
    version: int
    """Equal requests at equal versions have equal answers."""
    repeat: Callable[[], None]
    """Checks the rights and reads again. May be called instead of the recipient's functions."""


@mutable
class _Answer:
    """An answer that is being encoded, and the calls that wait for it."""

    request: Hashable
    version: int
    recipients: deque[Recipient]
    later: list[tuple[ServerCall, Callable[[], None]]] = field(default_factory=list)
    """Equal reads of newer versions."""

    @property
    def is_wanted(self) -> bool:
        """Whether any recipient still waits. Drops ended calls from the front, so that the first one is alive."""
        recipients = self.recipients
        while recipients and recipients[0].call.is_over:
            recipients.popleft()
        return bool(recipients)

    async def reserve(self, size_bytes: int) -> None:
        """Waits until the first recipient has reserved the memory, or all have left."""
        has_memory = asyncio.Event()
        while self.is_wanted:
            if self.recipients[0].call.response_memory.try_reserve(size_bytes, has_memory.set):
                return
            with suppress(TimeoutError):
                await asyncio.wait_for(has_memory.wait(), CHECK_S)  # also notices a recipient that has left
            has_memory.clear()


class LargeAnswers:
    def __init__(self) -> None:
        self.pace = Pace()
        self._answers: dict[Hashable, _Answer] = {}
        self._tasks: set[asyncio.Task[None]] = set()

    def encode(self, parts: Iterator[bytes], recipient: Recipient, reading: Reading | None = None) -> None:
        """Collects ``parts`` for a recipient. An empty part ends a step. Without ``reading``, nothing is shared."""
        request, version = (object(), 0) if reading is None else reading[:2]
        answer = self._answers.get(request)
        if answer is None or reading is None:
            answer = self._answers[request] = _Answer(request, version, deque([recipient]))
            task = start_task(self._encode(answer, parts))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
        elif answer.version == version:
            answer.recipients.append(recipient)
        else:
            answer.later.append((recipient.call, reading.repeat))

    async def _encode(self, answer: _Answer, parts: Iterator[bytes]) -> None:
        """Encodes an answer and delivers it, or its error, to all recipients. Then repeats the newer reads."""
        outcome: list[bytes] | Exception
        try:
            outcome = await self._collect(answer, parts)
        except Exception as error:
            outcome = error
        del self._answers[answer.request]
        size_bytes = 0 if isinstance(outcome, Exception) else sum(map(len, outcome))
        for call, encoded, failed in answer.recipients:
            if call.is_over:
                continue
            if isinstance(outcome, Exception):
                failed(outcome)
            elif call.response_memory.try_reserve(size_bytes, partial(encoded, outcome)):
                encoded(outcome)
        for call, repeat in answer.later:
            if not call.is_over:
                repeat()

    async def _collect(self, answer: _Answer, parts: Iterator[bytes]) -> list[bytes]:
        """Returns the parts that are not empty. Stops early if all recipients have left."""
        collected: list[bytes] = []
        steps = size_bytes = 0
        await self.pace.step()
        while answer.is_wanted and (part := next(parts, None)) is not None:
            if part:
                collected.append(part)
                size_bytes += len(part)
                continue
            steps += 1
            if steps > FREE_STEPS:
                await answer.reserve(max(size_bytes, GUESS_BYTES))
            await self.pace.step()
        return collected
