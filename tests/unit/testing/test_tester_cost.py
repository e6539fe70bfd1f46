"""Dumps take most of the time of a ServiceTester with a large state."""

# ruff: noqa: RUF012

import grpc
import pytest

from paxos_rsm.grpcio import ServiceMachine
from paxos_rsm.services.state.declared.writer import StateWriter
from paxos_rsm.testing import ServiceTester
from tests.support.declared_states import Label, stubs

NOTED = []


class Depot(ServiceMachine, stubs.DepotServicer):
    labels: set[str] = set()

    def Put(self, request, context):
        NOTED.append(request.text)
        self.labels.add(request.text)
        if request.text == "bad":
            raise ValueError
        return request

    def Look(self, request, context):
        return request


@pytest.mark.slow
def test_a_command_takes_five_dumps(monkeypatch):
    depot = stubs.DepotStub(ServiceTester(Depot).channel())
    depot.Put(Label(text="first"))  # the channel tries it as a query
    dumps = []
    write = StateWriter.write

    def counted(*arguments):
        dumps.append(None)
        return write(*arguments)

    monkeypatch.setattr(StateWriter, "write", counted)
    depot.Put(Label(text="a"))
    assert len(dumps) == 5


def test_an_undo_repeats_no_earlier_command():
    tester = ServiceTester(Depot)
    depot = stubs.DepotStub(tester.channel())
    depot.Put(Label(text="good"))
    NOTED.clear()
    with pytest.raises((grpc.RpcError, ValueError)):
        depot.Put(Label(text="bad"))
    assert set(NOTED) == {"bad"}
    assert tester.machine.labels == {"good"}
