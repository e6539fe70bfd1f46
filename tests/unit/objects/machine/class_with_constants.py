"""Compiles a replicated class with different constants."""

import linecache
import sys
from types import ModuleType

TEXT = """
from dataclasses import dataclass
from datetime import timedelta
from enum import Enum
from functools import cache
from paxos_rsm.objects import Events, Replicated, command, query

class Mode(Enum):
    SLOW = 1
    FAST = 2

OF_MODULE = {value}

@dataclass(frozen=True)
class Capped:
    count: int

    def __post_init__(self):
        object.__setattr__(self, "count", min(self.count, Shop.LIMIT))

@cache
def cached_limit():
    return Shop.LIMIT

def limit_of(shop):
    return shop.LIMIT

class Shop(Replicated):
    LIMIT = {value}
    SECRET = "no command uses this"
    sold: Events[str] = Events(keep={keep})

    @classmethod
    def of_class(cls):
        return cls.LIMIT

    @command
    def sell(self) -> str:
        self.sold.send(repr({read}))
        return repr((list(self.sold)[-1], len(list(self.sold))))

    @query
    def limit(self) -> str:
        return repr(self.LIMIT)
"""


def compile_shop(monkeypatch, value, keep=2, read="self.LIMIT"):
    """Compiles TEXT. ``value`` is the source of LIMIT, and ``read`` is how ``sell`` reads it."""
    text, module = TEXT.format(value=value, keep=keep, read=read), ModuleType("limited")
    name = f"<limited {value} {keep} {read}>"
    linecache.cache[name] = len(text), None, text.splitlines(keepends=True), name
    monkeypatch.setitem(sys.modules, "limited", module)
    exec(compile(text, name, "exec"), vars(module))
    return module.Shop
