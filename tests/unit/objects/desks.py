"""A replicated class that ties desks to leases."""

from dataclasses import dataclass

from paxos_rsm.objects import Leased, Replicated, Seconds, command, query


@dataclass(frozen=True)
class Key:
    name: str
    doors: set[str]


class Desks(Replicated):
    """Desks that visitors use while they are here."""

    used: dict[str, int]
    left: int = 0

    @command(raises=LookupError)
    def sit_down(self, name: str, seconds: Seconds = 1) -> Leased:
        if name in self.used:
            raise LookupError(name)
        leased = self.lease(seconds, self.stand_up, name)
        self.used[name] = leased.id
        return leased

    @command
    def take_key(self, name: str) -> Leased[Key]:
        return self.lease(5, self.stand_up, name, value=Key(name, {"b", "a"}))

    @command
    def stand_up(self, name: str) -> None:
        self.left += self.used.pop(name, None) is not None

    @command
    def stay(self, name: str) -> bool:
        return name in self.used and self.cancel(self.used[name])

    @query
    def is_free(self, name: str) -> bool:
        return name not in self.used
