from dataclasses import dataclass, field
from datetime import UTC, datetime

import grpc
from paxos_rsm.grpcio import ServiceContext, ServiceMachine, caller_of, no_side_effects

import bank_pb2 as pb
from bank_pb2_grpc import BankServicer


@dataclass
class Entry:
    number: int
    time: datetime
    cents: int


@dataclass
class Account:
    cents: int = 0
    history: list[Entry] = field(default_factory=list)


def check_owner(name: str, context: ServiceContext) -> None:
    if caller_of(context) != name:
        context.abort(grpc.StatusCode.PERMISSION_DENIED, "this is not your account")


def check_name(name: str, context: ServiceContext) -> None:
    if not name:
        context.abort(grpc.StatusCode.INVALID_ARGUMENT, "the name is empty")


class Bank(ServiceMachine, BankServicer):
    migrations = {2: {"Account.entries": "history"}}

    accounts: dict[str, Account] = {}
    last_number: int = 0

    def Deposit(self, request: pb.DepositRequest, context: ServiceContext) -> pb.Account:
        check_name(request.name, context)
        return self.book(request.name, request.cents)

    def Transfer(self, request: pb.TransferRequest, context: ServiceContext) -> pb.Account:
        check_owner(request.source, context)
        check_name(request.target, context)
        if self.balance(request.source) < request.cents:
            context.abort(grpc.StatusCode.FAILED_PRECONDITION, "not enough money")
        self.book(request.target, request.cents)
        return self.book(request.source, -request.cents)

    @no_side_effects
    def GetAccount(self, request: pb.GetAccountRequest, context: ServiceContext) -> pb.Account:
        return pb.Account(name=request.name, cents=self.balance(request.name))

    def balance(self, name: str) -> int:
        return self.accounts.get(name, Account()).cents

    def book(self, name: str, cents: int) -> pb.Account:
        account = self.accounts.setdefault(name, Account())
        account.cents += cents
        self.last_number += 1
        account.history.append(Entry(self.last_number, datetime.now(UTC), cents))
        return pb.Account(name=name, cents=account.cents)
