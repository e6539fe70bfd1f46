"""Reads the events of an object, on the servers and in the program that watches them.

The program asks for the events after those that it has. A server answers as soon as there are some. So each event comes
once, whichever server answers.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from typing import Annotated, Any, Generic, Self, TypeVar

from msgspec import Meta

from paxos_rsm.errors import DeadlineExceeded, EventsLost
from paxos_rsm.objects.call_encoding import CurrentMethod
from paxos_rsm.objects.codec.reader import TypeReader
from paxos_rsm.objects.methods import Marked
from paxos_rsm.objects.state.events import Events
from paxos_rsm.util.arguments import checked_wait
from paxos_rsm.util.watch_start import ImplicitStart

E = TypeVar("E")

LIST: Any = list


class EventQuery(CurrentMethod):
    """The query for events, which calls :meth:`Events.after`."""

    def __init__(self, owner: type, name: str, event: Any, reader: TypeReader) -> None:
        """Builds the query for the attribute ``name`` of the class ``owner``, whose events have the type ``event``.

        The class has no such method, so this creates a function with the annotations that a query needs.
        """

        def read(self: Any, after: int | None) -> Any:
            events: Events[Any] = getattr(self, name)
            if after is not None and after > events.position and vars(self)["_journal"].deletes is not None:
                return events.position, []  # the object was deleted since
            return events.after(after)

        read.__qualname__ = f"{owner.__name__}.{name}"
        position = Annotated[int, Meta(ge=0)]
        read.__annotations__ = {"after": position | None, "return": tuple[int, LIST[event]] | None}
        super().__init__(owner, name, Marked(read, is_command=False), reader)


class AsyncEventWatch(Generic[E]):
    """Reports each event once, in order; see :meth:`AsyncObject.watch`.

    The watch reports every event emitted after you enter its block. Server failures only delay events.
    """

    def __init__(
        self,
        ask: Callable[[int | None, float | None], Awaitable[tuple[int, list[E]]]],
        title: str,
        after: int | None,
    ) -> None:
        """``ask(position, timeout_s)`` waits for later events, and returns the result of :meth:`Events.after`."""
        self._ask = ask
        self._title = title
        self._after = after
        self._is_started = False
        self._implicit_start = ImplicitStart()
        self._events: deque[E] = deque()
        self._reading = asyncio.Lock()

    @property
    def position(self) -> int:
        """Position of the last event returned, after which a new watch can resume. 0 before the watch starts."""
        return (self._after or 0) - len(self._events)

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        """Nothing to do: a watch costs something only while it waits."""

    async def start(self) -> None:
        """Fixes the starting position. Called by ``async with``.

        :raises EventsLost: ``after`` lies beyond the object's last event, as after a restore.
        """
        if self._is_started:
            return
        last, _ = await self._ask(None, None)
        if self._after is None:
            self._after = last
        elif self._after > last:
            raise EventsLost(
                f"{self._title} has no event {self._after}, the last one is {last}. A restore or a deletion has undone "
                f"the later ones, or the position is of another cluster. Go on with after={last}",
                last,
            )
        self._is_started = True

    async def next(self, timeout_s: float | None = None) -> E:
        """Waits for the next event, and returns it.

        :param timeout_s: seconds to wait. None means no limit.
        :raises DeadlineExceeded: no event arrived in time. The watch continues.
        :raises EventsLost: the servers no longer keep the next event. A new watch can resume after the error's
            ``position``.
        :raises InvalidArgument: the watch has no ``after``, and the program has awaited something else without starting
            it.
        """
        checked_wait(timeout_s)
        async with self._reading:
            if self._after is None:
                self._implicit_start.check()
            await self.start()
            try:
                async with asyncio.timeout(timeout_s) as limit:
                    while not self._events:
                        await self._read(timeout_s)
            except TimeoutError:
                if not limit.expired():
                    raise  # raised by the query, not by our timeout
                raise DeadlineExceeded(f"there was no event within {timeout_s:g} s") from None
            return self._events.popleft()

    async def _read(self, timeout_s: float | None) -> None:
        """Waits for the next batch of events and buffers it. Raises EventsLost if it does not follow the last one."""
        start, events = await self._ask(self._after, timeout_s)
        if start < (self._after or 0):
            raise EventsLost(
                f"{self._title}: the object was deleted after event {self._after}. For the events of a new one with "
                f"its name, go on with after={start}",
                start,
            )
        if events and start != self._after:  # without events, the positions have only jumped at a restore
            raise EventsLost(
                f"{self._title}: the servers no longer keep the events {self.position + 1} to {start}. Go on with "
                f"after={start}. Unless a restore has lost them, let the servers keep more: Events(keep=...)",
                start,
            )
        self._events.extend(events)
        self._after = start + len(events)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> E:
        return await self.next()
