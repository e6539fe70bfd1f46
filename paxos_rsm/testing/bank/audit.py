"""Checks the final statements of the bank's accounts against what its clients have ordered and seen."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from itertools import accumulate
from typing import NamedTuple

from paxos_rsm.testing.bank.accounts import Balance, Receipt
from paxos_rsm.testing.bank.orders import LOCK, BankOrder


class Sighting(NamedTuple):
    """A balance in an answer."""

    account: str
    balance: Balance
    changes_min: int
    """The number of changes that some client had seen before the call."""
    last_tag: str = ""
    """The posting that has led to this balance, if the answer says so."""


class BankBooks:
    """What the clients know."""

    def __init__(self) -> None:
        self.orders: dict[BankOrder, bool | None] = {}
        """Whether each order has succeeded. None: its outcome is unknown."""
        self.changes: Counter[str] = Counter()
        """By account: the highest number of changes in any answer."""
        self._sightings: list[Sighting] = []
        self._seals: set[tuple[str, int, int]] = set()

    def saw(self, sighting: Sighting) -> None:
        self._sightings.append(sighting)
        self.changes[sighting.account] = max(self.changes[sighting.account], sighting.balance.changes)

    def succeeded(self, order: BankOrder, receipts: Sequence[Receipt], changes: Counter[str]) -> None:
        """Records the answer to an order. ``changes`` is a copy of :attr:`changes` from before the call."""
        self.orders[order] = True
        for posting, receipt in zip(order.postings, receipts, strict=True):
            account = posting.account
            self.saw(Sighting(account, receipt.before, changes[account]))
            self.saw(Sighting(account, receipt.after, changes[account], posting.tag if posting.coins else ""))
            self._seals.update((account, *each) for each in enumerate(receipt.seals))

    def errors(
        self, statements: Mapping[str, tuple[list[str], int]], keys: Mapping[str, str]
    ) -> Iterator[str]:
        """Yields what is wrong, given the statement of each account and the values of the store's keys."""
        booked = Counter((account, tag) for account, (tags, _) in statements.items() for tag in tags)
        for order, has_succeeded in self.orders.items():
            counts = {booked[each.account, each.tag] for each in order.postings if each.coins}
            if order.key not in ("", LOCK):
                counts.add(int(keys.get(order.key) == order.tag))
            if has_succeeded is not None:
                counts.add(int(has_succeeded))
            if len(counts) > 1 or max(counts, default=0) > 1:
                yield f"{order} (succeeded: {has_succeeded}) was not booked entirely and once, or not at all"
        for account, (tags, coins) in statements.items():
            yield from self._errors_of(account, tags, coins)
        if len(self._seals) > len({each[:2] for each in self._seals}):
            yield "calls have seen different initial values of one account"

    def _errors_of(self, account: str, tags: list[str], coins: int) -> Iterator[str]:
        """Computes every balance of an account from the ordered amounts, and compares them with the answers."""
        amounts = {each.tag: each.coins for order in self.orders for each in order.postings}
        totals = [0, *accumulate(amounts[tag] for tag in tags)]
        if coins != totals[-1]:
            yield f"{account} has {coins} coins, but its postings add up to {totals[-1]}"
        checksums: dict[int, int] = {}
        for seen in (each for each in self._sightings if each.account == account):
            changes, checksum = seen.balance.changes, seen.balance.checksum
            if changes < seen.changes_min:
                yield f"{seen} is older than an earlier answer"
            elif (
                changes > len(tags)
                or seen.balance != (changes, totals[changes], checksums.setdefault(changes, checksum))
                or (seen.last_tag and seen.last_tag != tags[changes - 1])
            ):
                yield f"{seen} does not fit the final statement"
