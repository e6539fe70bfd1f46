"""Replicated services with Google's protos, client and error details."""

import os
import sys
import time
from importlib import import_module
from pathlib import Path
from uuid import UUID

import grpc
import pytest
from google.longrunning import operations_proto_pb2
from google.rpc import error_details_pb2, status_pb2

from paxos_rsm.grpcio import ServiceChannel
from paxos_rsm.testing.local.cluster import LocalCluster, server_command
from tests.integration.waiting import TIMEOUT_S, eventually, same_state
from tests.interop.processes import run
from tests.interop.programs import ROOT, google_python
from tests.support.protos import compiled, generate

JOBS = """
syntax = "proto3";
import "google/longrunning/operations.proto";
import "google/protobuf/empty.proto";
service Jobs { rpc Start(google.protobuf.Empty) returns (google.longrunning.Operation); }
"""
LIBRARY = """
syntax = "proto3";
package library;
service Library {
  rpc CreateBook(Book) returns (Book);
  rpc GetBook(Book) returns (Book);
}
message Book { string name = 1; string title = 2; int64 created_ms = 3; }
"""
LIBRARY_CODE = """
from uuid import uuid4

from google.rpc import code_pb2, error_details_pb2, status_pb2
from grpc_status import rpc_status
from library_pb2 import Book
from library_pb2_grpc import LibraryServicer
from paxos_rsm.grpcio import ServiceMachine, no_side_effects

class Library(ServiceMachine, LibraryServicer):
    @no_side_effects
    def GetBook(self, request, context):
        return self.books[request.name]
    def CreateBook(self, request, context):
        if not request.title:
            status = status_pb2.Status(code=code_pb2.INVALID_ARGUMENT, message="the title is empty")
            violation = {"field": "title", "description": "is required"}
            status.details.add().Pack(error_details_pb2.BadRequest(field_violations=[violation]))
            context.abort_with_status(rpc_status.to_status(status))
        book = Book(name=f"books/{uuid4()}", title=request.title, created_ms=self.time_ms)
        self.books[book.name] = book
        return book
    def __init__(self):
        self.books = {}
    def dump(self):
        return b" ".join(each.SerializeToString().hex().encode() for each in self.books.values())
    def load(self, state):
        books = [Book.FromString(bytes.fromhex(each)) for each in state.decode().split()]
        self.books = {each.name: each for each in books}
"""


async def test_googles_client_uses_operations_through_a_killed_leader(tmp_path):
    (tmp_path / "jobs.proto").write_text(JOBS)
    # The package has this proto under another name than the one in its descriptor.
    source = Path(operations_proto_pb2.__file__).with_name("operations_proto.proto")
    includes = [
        f"-I{tmp_path}",
        f"-I{operations_proto_pb2.DESCRIPTOR.name}={source}",
        f"-I{source.parents[2]}",
    ]
    outputs = [f"--python_out={tmp_path}", f"--grpc_python_out={tmp_path}"]
    ended = await run(sys.executable, "-m", "grpc_tools.protoc", *includes, *outputs, "jobs.proto")
    assert ended.code == 0, ended.output
    environment = {"PYTHONPATH": f"{tmp_path}{os.pathsep}{ROOT}"}
    ended = await run(google_python(), "-m", "tests.interop.operations_program", environment=environment)
    assert ended.code == 0, ended.output


def test_a_command_aborts_with_googles_error_details(tmp_path):
    (tmp_path / "library.py").write_text(LIBRARY_CODE)
    (tmp_path / "library.proto").write_text(LIBRARY)
    generate(tmp_path)
    stub, book = compiled("library", LIBRARY).LibraryStub, import_module("library_pb2").Book

    environment = {"PYTHONPATH": f"{tmp_path}{os.pathsep}{ROOT}"}
    command = [google_python(), *server_command()[1:]]
    with LocalCluster(3, machine="library:Library", environment=environment, command=command) as cluster:
        library, began_ms = stub(ServiceChannel(cluster.client(timeout_s=TIMEOUT_S))), time.time() * 1000
        books = [library.CreateBook(book(title="Emma")) for _ in range(2)]
        assert len({UUID(each.name.removeprefix("books/")) for each in books}) == 2
        assert books[0].created_ms == pytest.approx(began_ms, abs=3_600_000)

        with pytest.raises(grpc.RpcError) as raised:
            library.CreateBook(book())
        assert raised.value.code() == grpc.StatusCode.INVALID_ARGUMENT
        status = status_pb2.Status.FromString(raised.value.trailing_metadata()["grpc-status-details-bin"])
        assert status.details[0].Unpack(bad_request := error_details_pb2.BadRequest())
        assert [each.field for each in bad_request.field_violations] == ["title"]

        before = eventually(lambda: same_state(cluster), "equal states")
        assert [library.GetBook(book(name=each.name)) for each in books] == books
        assert eventually(lambda: same_state(cluster), "equal states") == before

        cluster.restart(timeout_s=TIMEOUT_S)
        assert library.GetBook(book(name=books[0].name)) == books[0]
