"""Uses the APIs that 0.10.0 added, as documented. Later releases must run this program unchanged."""

import asyncio
import json
import tempfile
from http.client import HTTPConnection
from importlib import import_module
from uuid import UUID

import grpc
import pytest

from paxos_rsm import Server, ServerConfig, logged
from paxos_rsm.config import Tuning
from paxos_rsm.grpcio import FailoverChannel, ServiceMachine, no_side_effects
from paxos_rsm.testing import PortHolder, ServiceTester
from tests.support.protos import compiled

PROTO = """
syntax = "proto3";
package lending;
service Library {
  rpc Borrow(Loan) returns (Loan);
  rpc Find(Loan) returns (Loan);
}
message Loan { string title = 1; string id = 2; int64 due_ms = 3; string day = 4; }
"""
LOAN_S = 600
ORIGIN = "http://localhost:8000"
DIRECT = [("grpc.enable_http_proxy", 0)]

stubs = compiled("lending", PROTO)
Loan = import_module("lending_pb2").Loan


class Library(ServiceMachine, stubs.LibraryServicer):
    dump_in_child = True

    def __init__(self):
        self.loans = {}

    def Borrow(self, request, context):
        if request.title in self.loans:
            context.abort(grpc.StatusCode.ALREADY_EXISTS, "on loan")
        due_ms, day = round(1000 * (logged.time() + LOAN_S)), logged.now().date().isoformat()
        self.loans[request.title] = {"id": str(logged.uuid4()), "due_ms": due_ms, "day": day}
        return Loan(title=request.title, **self.loans[request.title])

    @no_side_effects
    def Find(self, request, context):
        return Loan(title=request.title, **self.loans.get(request.title, {}))

    def next_deadline_ms(self):
        return min((loan["due_ms"] for loan in self.loans.values()), default=None)

    def on_deadline(self, at):
        self.loans = {title: loan for title, loan in self.loans.items() if loan["due_ms"] > self.time_ms}

    def dump(self):
        return json.dumps(self.loans).encode()

    def load(self, state):
        self.loans = json.loads(state)


def use_tester() -> None:
    tester = ServiceTester(Library, time_ms=1_800_000_000_000)
    library = stubs.LibraryStub(tester.channel(caller="ann"))
    loan = library.Borrow(Loan(title="Emma"))
    assert (loan.day, UUID(loan.id).version) == ("2027-01-15", 4)
    tester.advance(LOAN_S - 1)
    assert library.Find(Loan(title="Emma")) == loan
    tester.advance(2)
    assert not tester.machine.loans


def borrow_over_http(port: int, title: str, headers: dict[str, str]) -> tuple[int, dict]:
    connection = HTTPConnection("127.0.0.1", port, timeout=60)
    try:
        body = json.dumps({"title": title})
        connection.request(
            "POST", "/lending.Library/Borrow", body, {"Content-Type": "application/json", **headers}
        )
        response = connection.getresponse()
        return response.status, json.load(response)
    finally:
        connection.close()


def use_service(port: int, closed_port: int) -> None:
    headers = {"Idempotency-Key": "first", "Origin": ORIGIN}
    status, loan = borrow_over_http(port, "Emma", headers)
    assert (status, sorted(loan)) == (200, ["day", "dueMs", "id", "title"])
    assert borrow_over_http(port, "Emma", headers) == (status, loan)
    assert borrow_over_http(port, "Emma", {}) == (409, {"code": "already_exists", "message": "on loan"})

    with (
        grpc.insecure_channel(f"127.0.0.1:{closed_port}", DIRECT) as down,
        grpc.insecure_channel(f"127.0.0.1:{port}", DIRECT) as up,
    ):
        library = stubs.LibraryStub(FailoverChannel([down, up]))
        assert library.Find(Loan(title="Emma"), timeout=60).id == loan["id"]
        assert library.Borrow(Loan(title="Persuasion"), timeout=60).id != loan["id"]
        with pytest.raises(grpc.RpcError) as refused:
            library.Borrow(Loan(title="Emma"), timeout=60)
    assert refused.value.code() == grpc.StatusCode.ALREADY_EXISTS


async def main(endpoints: list[str]) -> None:
    use_tester()
    with tempfile.TemporaryDirectory() as folder, PortHolder() as ports:
        client_port, peer_port, service_port, closed_port = ports.take(4)
        config = ServerConfig(
            data_dir=folder,
            listen_client_urls=(f"http://127.0.0.1:{client_port}",),
            listen_peer_urls=(f"http://127.0.0.1:{peer_port}",),
            listen_service_urls=(f"http://127.0.0.1:{service_port}",),
            service_cors=(ORIGIN,),
            tuning=Tuning(compare_states_ms=20),
        )
        async with Server(config, machine=Library()):
            await asyncio.to_thread(use_service, service_port, closed_port)
