"""Classes whose results depend on the rules by which release 0.2.0 runs commands."""

import decimal
import os
import time
from dataclasses import dataclass
from datetime import timedelta
from decimal import Decimal
from functools import cached_property, lru_cache, wraps

from paxos_rsm import Events, Leased, Replicated, command, query

RECORDED_FEE = "RECORDED_FEE"
"""The environment variable that gives ``Shop.FEE`` its value during the recording."""
YEARS_S = 300_000_000


class Refused(Exception):
    pass


@dataclass(frozen=True)
class Route:
    text: str

    @cached_property
    def stops(self):
        return self.text.split()


@lru_cache
def described(number):
    """1 and 1.0 in a tuple are one key of the cache, and have different results."""
    return repr(number)


def depth_of(levels):
    return depth_of(levels - 1) + 1 if levels else 0


def positive(method):
    @wraps(method)
    def checked(self, amount):
        if amount <= 0:
            raise Refused("not positive")
        return method(self, amount)

    return checked


def stamped(method):
    """Stores the clock, so servers skip this decorator."""

    @wraps(method)
    def stamping(self):
        self.stamp = time.time()
        return method(self)

    return stamping


class Shop(Replicated):
    FEE = int(os.environ.get(RECORDED_FEE, "50"))

    prices: list[int]
    route: Route = Route("north east south")
    cents: int = 0
    stamp: float = 0.0
    share: Decimal = Decimal(0)
    notes: list[str]
    rung: Events[str] = Events(keep=3)

    def _noted(self, result):
        self.notes.append(str(result))
        return result

    @cached_property
    def total(self):
        return sum(self.prices)

    @property
    def euros(self):
        return self.cents // 100

    @euros.setter
    def euros(self, euros):
        self.cents = euros * 100

    @property
    def age(self):
        return self.stamp

    @age.setter
    def age(self, seconds):
        """Stores the clock, so servers refuse this setter."""
        self.stamp = time.time() - seconds

    @command
    def add(self, price: int) -> int:
        self.prices.append(price)
        return self._noted(self.total)

    @command
    def last_stop(self) -> str:
        return self._noted(self.route.stops.pop())

    @command
    def describe(self, as_float: bool) -> str:
        return self._noted(described((1.0 if as_float else 1,)))

    @positive
    @command(raises=Refused)
    def pay(self, amount: int) -> int:
        self.cents += amount - self.FEE
        return self._noted(self.cents)

    @stamped
    @command
    def visit(self) -> float:
        return self._noted(self.stamp)

    @command
    def set_euros(self, euros: int) -> int:
        self.euros = euros
        return self._noted(self.cents)

    @command
    def set_age(self, seconds: int) -> float:
        self.age = seconds
        return self._noted(self.stamp)

    @command
    def divide(self, parts: int, digits: int) -> Decimal:
        if digits:
            decimal.getcontext().prec = digits
        self.share = Decimal(100) / parts
        return self._noted(self.share)

    @command
    def descend(self, levels: int) -> int:
        return self._noted(depth_of(levels))

    @command
    def try_to_descend(self, levels: int) -> int:
        try:
            return self._noted(depth_of(levels))
        except Exception:
            return self._noted(-1)

    @command
    def draw(self) -> int:
        return self._noted(self.random.getrandbits(60))

    @command
    def set_timers(self) -> list[int]:
        timers = [
            self.after(0, self.ring, "after"),
            self.at(self.now + timedelta(milliseconds=1), self.ring, "at"),
            self.after(YEARS_S, self.ring, "pending"),
            self.after(0, self.ring, "cancelled"),
        ]
        self.cancel(timers[-1])
        return timers

    @command
    def reserve(self, seconds: float) -> Leased:
        return self.lease(seconds, self.ring, f"lease of {seconds} s")

    @command
    def ring(self, why: str) -> None:
        self.rung.send(self._noted(f"{why} at {self.now} drew {self.random.getrandbits(60)}"))

    @query
    def rings(self) -> int:
        return self.rung.position

    @query
    def state(self) -> str:
        values = self.prices, self.route, self.cents, self.stamp, self.share, self.notes, list(self.rung)
        return repr((*values, [(timer, self._is_lease(timer)) for timer in self._timers]))


class Cart(Replicated):
    items: dict[str, int]

    @cached_property
    def size(self):
        return sum(self.items.values())

    @command(raises=Refused)
    def put(self, item: str, count: int) -> int:
        self.items[item] = self.items.get(item, 0) + count
        if self.items[item] < 0:
            raise Refused(item)
        return self.size

    @command
    def abandon(self, seconds: float) -> int:
        return self.after(seconds, self.close)

    @command
    def close(self) -> None:
        self.delete_object()

    @query
    def state(self) -> str:
        return repr((self.items, list(self._timers)))
