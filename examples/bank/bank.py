"""A replicated gRPC service, with a deadline and a waiting query. See docs/build/grpc-services.md.

In this directory, run::

    python -m grpc_tools.protoc -I . --python_out=. --grpc_python_out=. bank.proto
    paxos-rsm cluster --machine bank:Bank
"""

import json
from collections import Counter
from heapq import heappop, heappush

import grpc
from bank_pb2 import Account
from bank_pb2_grpc import BankServicer

from paxos_rsm.grpcio import ServiceMachine


class Bank(ServiceMachine, BankServicer):
    def __init__(self):
        self.cents = Counter()
        self.delayed = []  # a heap of [due_ms, target, cents]

    def Deposit(self, request, context):
        self.cents[request.name] += request.cents
        return Account(name=request.name, cents=self.cents[request.name])

    def GetAccount(self, request, context):
        if self.cents[request.name] < request.min_cents:
            context.retry_on_change()
        return Account(name=request.name, cents=self.cents[request.name])

    def dump(self):
        return json.dumps([self.cents, self.delayed]).encode()

    def load(self, state):
        cents, self.delayed = json.loads(state)
        self.cents = Counter(cents)

    def Transfer(self, request, context):
        if self.cents[request.source] < request.cents:  # check first, because an abort undoes nothing
            context.abort(grpc.StatusCode.FAILED_PRECONDITION, f"{request.source} has too little money")
        self.cents[request.source] -= request.cents
        if request.delay_ms:
            heappush(self.delayed, [self.time_ms + request.delay_ms, request.target, request.cents])
        else:
            self.cents[request.target] += request.cents
        return Account(name=request.source, cents=self.cents[request.source])

    def next_deadline_ms(self):
        return self.delayed[0][0] if self.delayed else None

    def on_deadline(self, at):
        while self.delayed and self.delayed[0][0] <= self.time_ms:
            _, target, cents = heappop(self.delayed)
            self.cents[target] += cents
