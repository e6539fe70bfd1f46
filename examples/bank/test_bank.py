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
