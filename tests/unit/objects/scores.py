"""A replicated class whose values need conversion to their annotated types."""

from collections.abc import Iterable, Sequence
from datetime import datetime, timedelta, timezone

from paxos_rsm.objects import Replicated, command

LOCAL = datetime(2027, 6, 1, tzinfo=timezone(timedelta(hours=2)))


class Scores(Replicated):
    points: dict[str, int] = {"b": 2, "a": 1}  # noqa: RUF012
    wins: int | None = None
    share: float = 0.0
    either: int | bool = 0

    @command
    def names(self) -> list[str]:
        return self.points.keys()

    @command
    def values(self) -> Sequence[int]:
        return self.points.values()

    @command
    def pairs(self) -> Iterable[tuple[str, int]]:
        return self.points.items()

    @command
    def times(self) -> Iterable[datetime]:
        return (LOCAL for _ in self.points)

    @command
    def ranks(self) -> list[int] | None:
        return range(2)

    @command
    def win(self) -> tuple[int | None, float, int, int | bool]:
        self.wins = self.share = self.points["a"] = self.either = True
        return self.wins, self.share, self.points["a"], self.either

    @command
    def row(self) -> Iterable[int]:
        return 1, 2

    @command
    def count(self) -> int:
        return "a" in self.points


CONVERTED = {
    "names": ["b", "a"],
    "values": [2, 1],
    "pairs": [("b", 2), ("a", 1)],
    "times": [LOCAL, LOCAL],
    "ranks": [0, 1],
    "win": (1, 1.0, 1, True),
}
