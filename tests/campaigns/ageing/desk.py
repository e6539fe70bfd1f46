"""The replicated class of the ageing test."""

from datetime import timedelta

from paxos_rsm import Events, Leased, Replicated, command, query

MONTH_S = 30 * 24 * 3600


class Desk(Replicated):
    rung: Events[int] = Events(keep=5)
    rings: int = 0

    @command
    def ring(self) -> None:
        self.rings += 1
        self.rung.send(self.rings)

    @command
    def ring_after(self, delay_s: float) -> int:
        return self.after(delay_s, self.ring)

    @command
    def ring_next_month(self) -> int:
        return self.at(self.now + timedelta(seconds=MONTH_S), self.ring)

    @command
    def stop(self, timer: int) -> None:
        self.cancel(timer)

    @command
    def borrow(self) -> Leased:
        return self.lease(MONTH_S, self.ring)

    @command
    def leave(self) -> None:
        self.delete_object()

    @query
    def has_rung(self) -> bool:
        return self.rings > 0
