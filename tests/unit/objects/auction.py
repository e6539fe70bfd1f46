"""A replicated class that emits events."""

from dataclasses import dataclass

from paxos_rsm.objects import Events, Replicated, command


@dataclass(frozen=True)
class Bid:
    by: str
    amount: int


class TooLow(Exception): ...


class Auction(Replicated):
    """Sells one thing."""

    bids: Events[Bid] = Events(keep=3)
    highest: int = 0

    @command(raises=TooLow)
    def bid(self, by: str, amount: int) -> int:
        self.bids.send(Bid(by, amount))
        if amount <= self.highest:
            raise TooLow
        self.highest = amount
        return self.bids.position
