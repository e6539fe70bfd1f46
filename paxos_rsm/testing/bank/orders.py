"""Draws the orders of the bank's clients, for simulated and for real servers."""

from collections import deque
from collections.abc import Collection
from random import Random
from typing import NamedTuple

from paxos_rsm.testing.bank.accounts import ACCOUNTS, VAULT, Posting
from paxos_rsm.testing.bank.features import Feature

LOCK = "bank/lock"


class BankOrder(NamedTuple):
    """A plain call or, with a ``key``, a transaction that creates the key and makes the calls if the key is missing.

    A transaction that finds the key LOCK deletes it. Any other key is an idempotency key, which stays.
    """

    tag: str
    postings: tuple[Posting, ...]
    key: str = ""

    @property
    def is_for_lock(self) -> bool:
        return self.key == LOCK


class OrderSource:
    """The orders of all clients of a run. A share ``large_share`` of the postings may store ``large_bytes``."""

    def __init__(self, features: Collection[Feature], large_bytes: int, large_share: float) -> None:
        self.features = features
        self._large_bytes, self._large_share = large_bytes, large_share
        self._recent_keys: deque[str] = deque(maxlen=2)

    def uses(self, rnd: Random, feature: Feature, share: float) -> bool:
        """Draws whether to use a feature now."""
        return feature in self.features and rnd.random() < share

    def draw(self, rnd: Random, tag: str) -> BankOrder:
        """Draws an order with a unique ``tag``. The postings of a transfer add up to 0."""
        amounts = [rnd.choice((3, 2, 1, 0, -2, -5))]
        key = self._key(rnd, tag) if rnd.random() < 0.5 else ""
        if key and self.uses(rnd, Feature.TRANSFERS, 0.7):
            amounts += [1] * rnd.randint(0, 1)
            amounts.append(-sum(amounts))
        postings = (self._posting(rnd, f"{tag}.{index}", coins) for index, coins in enumerate(amounts))
        return BankOrder(tag, tuple(postings), key)

    def account(self, rnd: Random) -> str:
        return rnd.choice(ACCOUNTS) if self.uses(rnd, Feature.FOLDERS, 0.8) else VAULT

    def _key(self, rnd: Random, tag: str) -> str:
        if self.uses(rnd, Feature.LOCKS, 0.3):
            return LOCK
        if self._recent_keys and self.uses(rnd, Feature.DUPLICATE_KEYS, 0.35):
            return rnd.choice(self._recent_keys)
        self._recent_keys.append(f"bank/{tag}")
        return self._recent_keys[-1]

    def _posting(self, rnd: Random, tag: str, coins: int) -> Posting:
        posting = Posting(self.account(rnd), tag, coins, is_traced=self.uses(rnd, Feature.DEPLOYMENT, 0.5))
        if self.uses(rnd, Feature.LARGE_EFFECTS, self._large_share):
            posting = posting._replace(note_bytes=self._large_bytes)
        if self.uses(rnd, Feature.TIMERS, 0.12):
            posting = posting._replace(loan=rnd.choice(("after", "at")))
        elif self.uses(rnd, Feature.LEASES, 0.08):
            posting = posting._replace(loan="lease")
        if self.uses(rnd, Feature.FAILURES, 0.5 if coins < 0 else 0.1):
            posting = posting._replace(fails="always" if rnd.random() < 0.15 else "overdrawn")
        return posting
