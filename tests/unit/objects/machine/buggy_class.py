"""A class with a bug that the environment switches on. The bug does not change its form."""

import os
from dataclasses import dataclass

from paxos_rsm.objects import Replicated, command, query

BUG = "UNHASHABLE_ARTICLE"
"""The environment variable with the name of the article that hits the bug."""


@dataclass(frozen=True)
class Article:
    name: str

    def __hash__(self):
        if self.name == os.environ.get(BUG):
            raise NameError("a bug")
        return hash(self.name)


class Sales(Replicated):
    count: int = 0
    sold: dict[Article, int]

    @command
    def add(self, row: str) -> int:
        self.count += 1
        self.sold[Article(row)] = self.count
        return self.count

    @command
    def add_later(self, row: str) -> None:
        self.after(1, self.add, row)

    @query
    def names(self) -> list[str]:
        return [each.name for each in self.sold]
