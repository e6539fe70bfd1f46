"""Which links of a simulated network are cut. Partitions of all shapes are made of such cuts."""

from collections.abc import Hashable, Iterable
from itertools import product
from typing import Generic, TypeVar

Place = TypeVar("Place", bound=Hashable)


class PlayedLinks(Generic[Place]):
    """The base of both networks. A cut link loses messages (``sim/network.py``), or holds back the bytes of sockets."""

    def __init__(self) -> None:
        self.cuts: set[tuple[Place, Place]] = set()
        """Links that are cut, as pairs of sender and receiver."""

    def is_cut(self, sender: Place, receiver: Place) -> bool:
        return (sender, receiver) in self.cuts

    def are_linked(self, one: Place, other: Place) -> bool:
        """Whether the links in both directions work."""
        return not (self.is_cut(one, other) or self.is_cut(other, one))

    def cut(self, senders: Iterable[Place], receivers: Iterable[Place]) -> set[tuple[Place, Place]]:
        """Cuts the links in one direction, and returns them. A place always reaches itself."""
        links = {(sender, receiver) for sender, receiver in product(senders, receivers) if sender != receiver}
        self.cuts |= links
        return links

    def separate(self, ones: list[Place], others: list[Place]) -> None:
        """Cuts the links between two groups in both directions."""
        self.cut(ones, others)
        self.cut(others, ones)

    def link(self, one: Place, other: Place) -> None:
        """Restores the links between two places in both directions."""
        self.cuts -= {(one, other), (other, one)}
