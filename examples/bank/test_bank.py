import grpc
import pytest
from paxos_rsm.testing import ServiceTester

import bank_pb2 as pb
from bank import Bank
from bank_pb2_grpc import BankStub


@pytest.fixture
def tester():
    return ServiceTester(Bank)


@pytest.fixture
def bank(tester):
    bank = BankStub(tester.channel(caller="ann"))
    bank.Deposit(pb.DepositRequest(name="ann", cents=500))
    return bank


def test_a_transfer_moves_money(tester, bank):
    assert bank.Transfer(pb.TransferRequest(source="ann", target="bob", cents=30)).cents == 470
    assert tester.machine.accounts["bob"].cents == 30


def test_an_account_cannot_be_overdrawn(bank):
    with pytest.raises(grpc.RpcError, match="not enough money"):
        bank.Transfer(pb.TransferRequest(source="ann", target="bob", cents=900))


def test_only_the_owner_can_spend(bank):
    with pytest.raises(grpc.RpcError, match="not your account"):
        bank.Transfer(pb.TransferRequest(source="bob", target="ann", cents=1))


def test_a_planned_transfer_waits_for_its_time(tester, bank):
    bank.TransferLater(pb.Plan(source="ann", target="bob", cents=30, delay_s=3600))
    tester.advance(3599)
    assert tester.machine.balance("bob") == 0
    tester.advance(1)
    assert tester.machine.balance("bob") == 30


def test_a_rejected_payout_is_refunded(tester, bank, monkeypatch):
    monkeypatch.setattr("provider.pay", lambda iban, cents, key: False)
    assert bank.PayOut(pb.Payout(source="ann", iban="DE02", cents=100)).cents == 400
    tester.advance(1)
    assert tester.machine.balance("ann") == 500


def test_old_entries_are_deleted(tester, bank):
    tester.advance(92 * 24 * 3600)
    assert tester.machine.accounts["ann"].history == []


def test_a_statement_follows_the_account(bank):
    entries = bank.Statement(pb.StatementRequest(name="ann", follow=True))
    assert next(entries).cents == 500
    bank.Deposit(pb.DepositRequest(name="ann", cents=7))
    assert next(entries).cents == 7


def test_an_upload_books_every_deposit(tester, bank):
    deposits = (pb.DepositRequest(name=name, cents=10) for name in ["ann", "bob"])
    assert bank.DepositAll(deposits).count == 2
    assert tester.machine.balance("ann") == 510
