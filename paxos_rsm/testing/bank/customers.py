"""Makes the orders of the bank through the client library, and keeps the books for the audit."""

import asyncio
import itertools
from collections.abc import Collection
from random import Random
from typing import Any

from paxos_rsm.client import AsyncClient, Compare, Op
from paxos_rsm.client.kv.txn import TxnResult
from paxos_rsm.errors import CommandFailed, InvalidArgument, ResourceExhausted
from paxos_rsm.testing.bank.accounts import ACCOUNTS, FIRST, VAULT, Account, Overdrawn, Posting
from paxos_rsm.testing.bank.audit import BankBooks, Sighting
from paxos_rsm.testing.bank.features import Feature
from paxos_rsm.testing.bank.orders import LOCK, BankOrder, OrderSource

LARGE_NOTE_BYTES = 500_000
"""Size of the notes whose effects need parts, with the default settings of a server."""
LARGE_SHARE = 0.003
PIPELINED_ORDERS = 10
REPAID_WITHIN_S = 60.0
"""Seconds that the audit waits for the last timers."""


class Customers:
    """All clients of the bank. Belongs to one event loop."""

    def __init__(self, features: Collection[Feature]) -> None:
        self.source = OrderSource(features, LARGE_NOTE_BYTES, LARGE_SHARE)
        self.objects = FIRST if Feature.LARGE_INITIAL_VALUES in features else FIRST | {VAULT: Account}
        """What the servers must have."""
        self.books = BankBooks()
        self._numbers = itertools.count(1)

    @property
    def burst(self) -> int:
        """The number of orders that a client should send together."""
        return PIPELINED_ORDERS if Feature.PIPELINING in self.source.features else 1

    def draw(self, rnd: Random) -> BankOrder:
        return self.source.draw(rnd, f"o{next(self._numbers)}")

    async def send(self, client: AsyncClient, order: BankOrder) -> TxnResult | None:
        """Sends an order, and returns the result of its transaction, if it has one.

        Raises CommandFailed if a posting has raised any exception, or another ClientError.
        """
        books, changes = self.books, self.books.changes.copy()
        books.orders[order] = None
        try:
            result, receipts = await _execute(client, order)
        except (Overdrawn, CommandFailed, InvalidArgument, ResourceExhausted) as error:
            books.orders[order] = False
            if isinstance(error, Overdrawn):
                raise CommandFailed("the account would be overdrawn") from error
            raise
        if receipts:
            books.succeeded(order, receipts, changes)
        else:
            books.orders[order] = False
        return result

    async def read(self, client: AsyncClient, rnd: Random) -> None:
        """Reads the balance of an account. Raises ClientError."""
        account = self.source.account(rnd)
        changes = self.books.changes[account]
        self.books.saw(
            Sighting(account, await client.object(Account, account).call(Account.balance), changes)
        )

    async def audit(self, client: AsyncClient) -> list[str]:
        """Returns everything that is wrong with the bank. No client may write meanwhile. Raises ClientError."""
        errors, statements = [], {}
        for name in ACCOUNTS:
            account = client.object(Account, name)
            await self.send(client, BankOrder(name, (Posting(name, name, 1),)))  # shows the executor's state
            try:
                async with asyncio.timeout(REPAID_WITHIN_S):
                    while await account.call(Account.debt):  # noqa: ASYNC110
                        await asyncio.sleep(0.1)
            except TimeoutError:
                errors.append(f"a timer or lease of {name} was lost or repeated")
            statements[name] = await account.call(Account.statement)
        keys = {each.key.decode(): each.value.decode() for each in await client.range(prefix="bank/")}
        return [*errors, *self.books.errors(statements, keys)]


async def _execute(client: AsyncClient, order: BankOrder) -> tuple[TxnResult | None, list[Any]]:
    """Returns the result of the order's transaction, and the receipts if the order has succeeded."""
    if not order.key:
        [posting] = order.postings
        return None, [await client.object(Account, posting.account).call(Account.post, posting)]
    calls = [Op.call(client.object(Account, each.account), Account.post, each) for each in order.postings]
    otherwise = [Op.delete(LOCK)] if order.is_for_lock else []
    result = await client.txn([Compare.missing(order.key)], [Op.put(order.key, order.tag), *calls], otherwise)
    return result, list(result.responses[1:])
