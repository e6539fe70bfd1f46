"""Compiles protos for the tests of replicated services."""

import sys
from functools import cache
from importlib import import_module
from importlib.resources import files
from itertools import count
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import patch

from google.protobuf.descriptor_pool import DescriptorPool
from grpc_tools import protoc

from paxos_rsm.grpcio import ServiceMachine

_numbers = count()


def generate(folder):
    """Writes the Python modules of all protos in a folder."""
    includes = [f"-I{folder}", f"-I{files('grpc_tools') / '_proto'}"]
    outputs = [f"--python_out={folder}", f"--grpc_python_out={folder}"]
    assert protoc.main(["protoc", *includes, *outputs, *(each.name for each in folder.glob("*.proto"))]) == 0


def compiled(name, proto):
    """Returns the module ``NAME_pb2_grpc`` of a proto's text."""
    with TemporaryDirectory() as folder, patch.object(sys, "path", [folder, *sys.path]):
        Path(folder, f"{name}.proto").write_text(proto)
        generate(Path(folder))
        return import_module(f"{name}_pb2_grpc")


@cache
def _in_new_pool(proto):
    pool = DescriptorPool()
    with patch("google.protobuf.descriptor_pool.Default", lambda: pool):
        return pool, compiled(f"release{next(_numbers)}", proto)


def release(proto, code, **attributes):
    """Returns a ServiceMachine with the methods of the class ``code``, for the service Echo of a proto.

    Each proto has a separate pool, so that one process can run several versions.
    """
    # Servers of earlier releases import this module, and lack that one.
    from paxos_rsm.services.messages.schema import schema_of

    pool, module = _in_new_pool(proto)
    cls = type("Echo", (code, ServiceMachine, module.EchoServicer), attributes)
    with patch("google.protobuf.descriptor_pool.Default", lambda: pool):
        schema_of(cls)
    return cls
