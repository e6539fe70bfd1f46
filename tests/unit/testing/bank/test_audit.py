"""The audit finds each way in which a bank can be wrong."""

from collections import Counter

import pytest

from paxos_rsm.testing.bank.accounts import Balance, Posting, Receipt
from paxos_rsm.testing.bank.audit import BankBooks, Sighting
from paxos_rsm.testing.bank.orders import BankOrder

TRANSFER = BankOrder("t", (Posting("a", "t.0", -3), Posting("b", "t.1", 3)), "key")
BOOKED, EMPTY = {"a": (["t.0"], -3), "b": (["t.1"], 3)}, {"a": ([], 0), "b": ([], 0)}
KEYS = {"key": "t"}


def acknowledge(books, seal=7):
    receipts = [Receipt(Balance(), Balance(1, coins, 9), None, (seal,), 0) for coins in (-3, 3)]
    books.succeeded(TRANSFER, receipts, Counter())
    return books


@pytest.mark.parametrize(
    ("statements", "keys", "outcomes"),
    [
        (BOOKED, KEYS, {True, None}),
        (EMPTY, {}, {False, None}),
        (EMPTY, {"key": "another order"}, {False, None}),
        (EMPTY, KEYS, set()),
        (BOOKED, {}, set()),
        (BOOKED | {"b": ([], 0)}, KEYS, set()),
        (BOOKED | {"b": (["t.1"], 4)}, KEYS, set()),
        ({"a": (["t.0"] * 2, -6), "b": (["t.1"] * 2, 6)}, KEYS, set()),
    ],
)
def test_the_final_state_must_fit_the_outcome_of_an_order(statements, keys, outcomes):
    books = BankBooks()
    for outcome in (True, False, None):
        books.orders[TRANSFER] = outcome
        assert any(books.errors(statements, keys)) == (outcome not in outcomes)


@pytest.mark.parametrize(
    "sighting",
    [
        Sighting("b", Balance(), 1),
        Sighting("b", Balance(2, 3, 9), 0),
        Sighting("b", Balance(1, 4, 9), 0),
        Sighting("b", Balance(1, 3, 8), 0),
        Sighting("b", Balance(1, 3, 9), 0, "another posting"),
    ],
)
def test_every_answer_must_show_a_recent_balance_of_the_statement(sighting):
    books = acknowledge(BankBooks())
    assert not any(books.errors(BOOKED, KEYS))
    books.saw(sighting)
    assert any(books.errors(BOOKED, KEYS))


def test_an_account_has_one_initial_value():
    [error] = acknowledge(acknowledge(BankBooks()), seal=8).errors(BOOKED, KEYS)
    assert "initial" in error
