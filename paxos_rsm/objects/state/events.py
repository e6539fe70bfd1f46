"""Events of an object, which its commands send to the programs that watch it."""

from collections.abc import Iterator
from copy import deepcopy
from typing import Any, Generic, TypeVar

from paxos_rsm.objects.state.containers import ANYTHING, TrackedDict, ValueShape
from paxos_rsm.objects.state.journal import Journal

E = TypeVar("E")

BATCH_MAX = 100
"""Maximum number of events in one answer."""
BATCH_BYTES = 1024 * 1024
"""Size of the events after which an answer has no more of them. One event may be larger."""

DECLARED = Journal()
"""A read-only journal, for the Events in a class body."""
DECLARED.end(-1)


class Events(Generic[E]):
    """Events of one type. The state contains the last ones, for programs that were disconnected.

    ::

        class Inventory(Replicated):
            sold: Events[Sold] = Events()

            @command
            def sell(self, item: str) -> None:
                self.sold.send(Sold(item))

        async for event in client.object(Inventory).watch(Inventory.sold):
            print(event.item)

    To read the state and then watch without missing an event, write a query that returns both the state and
    :attr:`position`. Pass that position to ``watch`` as ``after``.

    :param keep: number of events that the state contains.
    """

    def __init__(self, keep: int = 1_000) -> None:
        if keep < 1:
            raise ValueError(f"keep={keep!r} is too small; keep at least 1 event")
        self.name = ""
        """The name of the attribute, in a declaration."""
        self._keep = keep
        self.store_in(DECLARED, ANYTHING, ANYTHING)

    def __set_name__(self, owner: type, name: str) -> None:
        self.name = name

    def store_in(
        self, journal: Journal, position: ValueShape, event: ValueShape, kind: type[TrackedDict] = TrackedDict
    ) -> None:
        """Creates the dict for the events, of the class ``kind``, whose changes go to an object's journal."""
        self._journal = journal
        self.elements = kind(journal, position, event)
        """The last events by position."""

    @property
    def keep(self) -> int:
        """The number of events that the state contains."""
        return self._journal.sizes.get(self.name, self._keep)

    def send(self, event: E) -> None:
        """Sends an event when the command has ended. If the command raises an exception, nothing is sent."""
        events, position = self.elements, max(self.position, self._journal.events_resume_at) + 1
        events[position] = deepcopy(event) if events.value_shape.has_records else event
        while len(events) > self.keep:
            del events[self._oldest()]

    @property
    def position(self) -> int:
        """The position of the last event. Positions count from 1, and jump over the lost ones after a restore."""
        return next(reversed(self.elements), 0)

    def _oldest(self) -> int:
        """Returns the position of the oldest event. A search is slow, because a dict keeps the room of deleted keys."""
        without_jump = self.position - len(self.elements) + 1
        if without_jump in self.elements:
            return without_jump
        oldest: int = next(iter(self.elements))
        return oldest

    def __iter__(self) -> Iterator[E]:
        """Iterates over the events in the state, oldest first."""
        return iter(self.elements.values())

    def after(self, position: int | None) -> tuple[int, list[Any]] | None:
        """Returns ``(start, events)``: the next events after a position, and the position before the first of them.

        ``start`` exceeds ``position`` if the next events were dropped, or if a restore has lost that position. After
        the last restored event, ``start`` jumps and comes without events, which tells that nothing is missing.

        Returns None if there is no later event yet. If ``position`` is None, returns the current one and no events.
        """
        last = self.position
        if position is None:
            return last, []
        if position >= last:
            return None
        start = position
        if position + 1 not in self.elements:
            start = next(each - 1 for each in self.elements if each > position)
            if position in self.elements:
                return start, []
        events: list[Any] = []
        shape: Any = self.elements.value_shape
        size = 0
        while start + len(events) + 1 in self.elements and len(events) < BATCH_MAX and size < BATCH_BYTES:
            events.append(self.elements[start + len(events) + 1])
            size += len(shape.parts(self.elements.content[start + len(events)])[0])
        return start, events
