"""A small service for benchmarks and tests, with a deadline and a waiting query. Its state does not grow with calls."""

from collections import Counter
from heapq import heappop, heappush

import grpc
from bank_pb2 import Account, DepositRequest, GetAccountRequest, TransferRequest
from bank_pb2_grpc import BankServicer

from paxos_rsm.grpcio import ServiceContext, ServiceMachine
from paxos_rsm.machines.base import Position


class Bank(ServiceMachine, BankServicer):
    cents: Counter[str] = Counter()
    delayed: list[tuple[int, str, int]] = []  # a heap of (due_ms, target, cents)

    def Deposit(self, request: DepositRequest, context: ServiceContext) -> Account:
        self.cents[request.name] += request.cents
        return Account(name=request.name, cents=self.cents[request.name])

    def GetAccount(self, request: GetAccountRequest, context: ServiceContext) -> Account:
        if self.cents[request.name] < request.min_cents:
            context.retry_on_change()
        return Account(name=request.name, cents=self.cents[request.name])

    def Transfer(self, request: TransferRequest, context: ServiceContext) -> Account:
        if self.cents[request.source] < request.cents:
            context.abort(grpc.StatusCode.FAILED_PRECONDITION, f"{request.source} has too little money")
        self.cents[request.source] -= request.cents
        if request.delay_ms:
            heappush(self.delayed, (self.time_ms + request.delay_ms, request.target, request.cents))
        else:
            self.cents[request.target] += request.cents
        return Account(name=request.source, cents=self.cents[request.source])

    def next_deadline_ms(self) -> int | None:
        return self.delayed[0][0] if self.delayed else None

    def on_deadline(self, at: Position) -> None:
        while self.delayed and self.delayed[0][0] <= self.time_ms:
            _, target, cents = heappop(self.delayed)
            self.cents[target] += cents
