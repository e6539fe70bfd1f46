"""Small classes and values that the tests of several subjects share."""

import os
from uuid import UUID

import attrs

from paxos_rsm.objects import Events, Leased, Replicated, command, query


class Raffle(Replicated):
    def __init__(self) -> None:
        self.tickets: list[bytes] = [os.urandom(1_000) for _ in range(100)]


@attrs.frozen
class Worker:
    name: str
    skills: frozenset[str] = frozenset()


class Cart(Replicated):
    items: list[str]
    added: Events[str] = Events()

    @command
    def add(self, item: str) -> int:
        self.items.append(item)
        self.added.send(item)
        return len(self.items)

    @query
    def has(self, item: str) -> bool:
        return item in self.items

    @command
    def reserve(self) -> Leased:
        return self.lease(60, self._leave)

    @command
    def _leave(self) -> None:
        self.delete_object()


ID = UUID(int=1)
