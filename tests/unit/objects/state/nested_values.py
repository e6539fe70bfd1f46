"""Deeply nested values, and a replicated class that stores them."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from paxos_rsm.objects import Events, Replicated, command, query


@dataclass(frozen=True)
class Reply:
    to: Reply | None = None


@dataclass(frozen=True)
class Leaf:
    size: int = 0


@dataclass(frozen=True)
class Branch:
    on: Branch | Leaf


class Deep(Exception): ...


def replies(levels):
    reply = None
    for _ in range(levels):
        reply = Reply(reply)
    return reply


def lists(levels):
    value = None
    for _ in range(levels):
        value = [value]
    return value


class Forum(Replicated):
    last: Reply | None = None
    liked: set[Reply]
    tree: Branch | Leaf = Leaf()
    sent: Events[Reply] = Events()

    @command
    def post(self, levels: int) -> None:
        self.last = replies(levels)

    @command
    def fill(self, levels: int) -> None:
        self.post(levels)
        self.liked.add(self.last)
        self.sent.send(self.last)
        tree = Leaf()
        for _ in range(levels // 3):
            tree = Branch(tree)
        self.tree = tree

    @command
    def unlike(self) -> None:
        self.liked.discard(self.last)

    @command
    def take(self, value: Any) -> None: ...

    @command
    def take_later(self, levels: int) -> None:
        self.after(1, self.take, lists(levels))

    @command
    def give(self, levels: int) -> Any:
        return lists(levels)

    @command(raises=Deep)
    def throw(self, levels: int) -> None:
        raise Deep(lists(levels))

    @query
    def read(self) -> Reply | None:
        return self.last


def encoded_argument(value):
    """Returns the msgpack argument list ``[value]``."""
    return b"\x91\xce" + value.to_bytes(4, "big")
