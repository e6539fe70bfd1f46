"""Replicated classes that pack their snapshots in different ways."""

from paxos_rsm.machines.base import Position
from paxos_rsm.objects import Replicated, command
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.machine.object_machine import ObjectMachine

AT = Position(5, 0)


class Market(Replicated):
    """Has no packing. Each class below adds one."""

    prices: dict[str, int]
    ranking: list[tuple[int, str]]
    names: dict[int, str]
    """The last item of each price, in the order in which the prices came up."""

    @command
    def offer(self, item: str, price: int) -> None:
        self.prices[item] = price
        self.ranking = self.ranked()
        self.names[price] = item

    def ranked(self) -> list[tuple[int, str]]:
        return sorted((price, item) for item, price in self.prices.items())


def market(packing, name="Market"):
    """Returns a subclass of Market with this packing."""
    return type(name, (Market,), {"packing": packing})


def machine_of(cls, offers=0):
    """Returns a machine for the class that has applied ``offers`` commands."""
    machine = ObjectMachine(cls())
    for number in range(offers):
        offer(machine, f"item {number}", 7 * number % 100)
    return machine


def offer(machine, item, price):
    """Applies the command ``Market.offer``."""
    machine.apply(definition_of(Market).methods["offer"].call((item, price), {}), AT)


def restored(cls, snapshot, offers=3):
    """Returns a machine that had other state, and then restored the snapshot."""
    machine = machine_of(cls, offers)
    machine.restore(snapshot)
    return machine
