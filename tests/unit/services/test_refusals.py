"""Servicers and stubs that cannot work are refused with a remedy."""

import sys
from types import ModuleType, SimpleNamespace

import grpc
import pytest
from google.protobuf import descriptor_pool
from google.protobuf.descriptor_pb2 import FileDescriptorProto

from paxos_rsm import SimpleTimedMachine
from paxos_rsm.errors import ConfigError
from paxos_rsm.grpcio import ServiceChannel, ServiceMachine
from paxos_rsm.server.bootstrap.machine_loading import check_machine
from tests.stage import simulated, staged
from tests.support.feed import Feed
from tests.support.protos import compiled
from tests.support.till import Till, add, noticed, stubs

PlusEntry = type("MessageMeta", (type,), {"__module__": "proto.message"})("Entry", (), {})
"""Like a message of proto-plus, which has this metaclass."""
CLIENT = SimpleNamespace(submit=None)


class Seat(SimpleTimedMachine):
    apply = query = dump = load = next_deadline_ms = on_deadline = lambda *_: b""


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


@pytest.mark.parametrize(
    ("messages", "error", "word"),
    [("import absent_pb2", ModuleNotFoundError, "absent_pb2"), (None, TypeError, "first import")],
)
def test_only_the_absence_of_the_services_own_module_is_passed_over(
    tmp_path, monkeypatch, messages, error, word
):
    def register(_servicer, server):
        server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("apart.Apart", {})])

    if messages is not None:
        (tmp_path / "apart_pb2.py").write_text(messages)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setitem(sys.modules, "apart_pb2_grpc", module := ModuleType("apart_pb2_grpc"))
    module.add_ApartServicer_to_server, register.__module__ = register, module.__name__
    servicer = type("ApartServicer", (), {"__module__": module.__name__})
    with pytest.raises(error, match=word):
        type("Apart", (ServiceMachine, servicer), {"dump": None, "load": None})()


def test_only_a_message_of_proto_plus_is_told_of_it(caplog):
    for wrong, is_told in ((PlusEntry(), True), ("text", False)):
        with pytest.raises(TypeError, match="takes Entry") as raised:
            stubs.TillStub(ServiceChannel(CLIENT)).Add(wrong)
        caplog.clear()
        add(noticed(type("Returning", (Till,), {"Add": lambda *_, response=wrong: response})()))
        assert ("proto-plus" in str(raised.value)) is ("proto-plus do not" in caplog.text) is is_told


@pytest.mark.parametrize("base", [Till, Seat])
def test_an_on_deadline_without_its_argument_is_refused_if_it_would_be_called(base):
    def start(**methods):
        return check_machine(type("Timed", (base,), methods)(), "the class")

    due = {"next_deadline_ms": lambda self: None}
    for wrong in (lambda self: None, lambda self, at, more: None, lambda self, *, at: None):
        with pytest.raises((TypeError, ConfigError), match="on_deadline"):
            start(on_deadline=wrong, **due)
    for right in (lambda self, now: None, lambda *_: None, staticmethod(lambda at: None)):
        assert start(on_deadline=right, **due)
    assert base is Seat or start(on_deadline=lambda self: None)


@simulated
async def test_a_server_warns_of_streams_and_extensions_that_it_drops(caplog):
    notes = """syntax = "proto2"; package extended; service Notes { rpc Put(Note) returns (Note); }
        message Note { optional Inner inner = 1; } message Inner { extensions 100 to 199; }
        extend Inner { optional string known = 100; }"""
    methods = dict.fromkeys(("Put", "dump", "load"), lambda *_: b"")
    cls = type("Notes", (ServiceMachine, compiled("extended_notes", notes).NotesServicer), methods)
    file = FileDescriptorProto(name="colours.proto", dependency=["extended_notes.proto"])
    file.extension.add(name="colour", number=101, type=9, label=1, extendee=".extended.Inner")
    descriptor_pool.Default().Add(file)
    for machine in (cls(), Feed()):
        async with staged(machine):
            pass
    extensions, stream = (each.args[0] for each in caplog.records if each.name.endswith("grpc_port"))
    assert (extensions, stream) == ("colour", "unit_feed.Feed/Drain")
