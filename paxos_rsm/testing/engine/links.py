"""Which links of a simulated network are cut. Partitions of all shapes are made of such cuts."""

from collections.abc import Hashable, Iterable
from itertools import product
from typing import Generic, TypeVar

NodeT = TypeVar("NodeT", bound=Hashable)


class SimulatedLinks(Generic[NodeT]):
    """The base of both simulated networks. A cut link loses messages, or holds back the bytes of sockets."""

    def __init__(self) -> None:
        self.cuts: set[tuple[NodeT, NodeT]] = set()
        """Links that are cut, as pairs of sender and receiver."""

    def is_cut(self, sender: NodeT, receiver: NodeT) -> bool:
        return (sender, receiver) in self.cuts

    def are_linked(self, one: NodeT, other: NodeT) -> bool:
        return not (self.is_cut(one, other) or self.is_cut(other, one))

    def cut(self, senders: Iterable[NodeT], receivers: Iterable[NodeT]) -> set[tuple[NodeT, NodeT]]:
        """Cuts the links in one direction, and returns them. A node always reaches itself."""
        links = {(sender, receiver) for sender, receiver in product(senders, receivers) if sender != receiver}
        self.cuts |= links
        return links

    def separate(self, ones: list[NodeT], others: list[NodeT]) -> None:
        self.cut(ones, others)
        self.cut(others, ones)

    def link(self, one: NodeT, other: NodeT) -> None:
        self.cuts -= {(one, other), (other, one)}
