"""Servicers and stubs that cannot work are refused with a remedy."""

import sys
from types import ModuleType, SimpleNamespace

import grpc
import pytest

from paxos_rsm.grpcio import ServiceChannel, ServiceMachine
from tests.support.till import Till, add, noticed, stubs

PlusEntry = type("MessageMeta", (type,), {"__module__": "proto.message"})("Entry", (), {})
"""Like a message of proto-plus, which has this metaclass."""
CLIENT = SimpleNamespace(submit=None)


def test_an_async_method_is_told_what_to_delete():
    class Awaiting(Till):
        async def Add(self, request, context): ...

    with pytest.raises(TypeError, match="Delete `async`"):
        Awaiting()


def test_a_stub_whose_service_has_no_descriptor_is_told_of_proto_plus():
    with pytest.raises(ValueError, match="proto-plus"):
        ServiceChannel(CLIENT).unary_unary("/plus.Plus/Add")


def test_a_servicer_whose_service_has_no_descriptor_is_told_of_proto_plus(monkeypatch):
    def register(_servicer, server):
        server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("plus.Plus", {})])

    monkeypatch.setitem(sys.modules, "plus", module := ModuleType("plus"))
    module.add_PlusServicer_to_server, register.__module__ = register, "plus"
    servicer = type("PlusServicer", (), {"__module__": "plus"})
    for bases in ((ServiceMachine, servicer), (ServiceMachine,)):
        with pytest.raises(TypeError, match="proto-plus"):
            type("Plus", bases, {"dump": None, "load": None})()


def test_only_a_message_of_proto_plus_is_told_of_it(caplog):
    for wrong, is_told in ((PlusEntry(), True), ("text", False)):
        with pytest.raises(TypeError, match="takes Entry") as raised:
            stubs.TillStub(ServiceChannel(CLIENT)).Add(wrong)
        caplog.clear()
        add(noticed(type("Returning", (Till,), {"Add": lambda *_, response=wrong: response})()))
        assert ("proto-plus" in str(raised.value)) is ("proto-plus do not" in caplog.text) is is_told
