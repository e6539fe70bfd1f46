"""The stock of a shop, kept by all servers: ``paxos-rsm cluster --object shop=examples.inventory:Inventory``."""

from typing import Annotated

from msgspec import Meta

from paxos_rsm import Replicated, command, query

Count = Annotated[int, Meta(ge=1)]


class OutOfStock(Exception):
    """There are not enough of an item."""


class Inventory(Replicated):
    """Counts items."""

    stock: dict[str, int]

    @command
    def add(self, item: str, count: Count) -> int:
        """Adds items, and returns how many there are."""
        self.stock[item] = self.stock.get(item, 0) + count
        return self.stock[item]

    @command(raises=OutOfStock)
    def take(self, item: str, count: Count) -> int:
        """Takes items out, and returns how many are left."""
        if self.stock.get(item, 0) < count:
            raise OutOfStock(item)
        self.stock[item] -= count
        return self.stock[item]

    @query
    def count(self, item: str) -> int:
        """Returns how many there are."""
        return self.stock.get(item, 0)
