"""The programs of docs/keys/grpc.md work with our package, and with nothing but grpcio and the protos."""

import importlib.util
import runpy
import shutil
import sys
from pathlib import Path

import pytest

from paxos_rsm.testing import LocalCluster, PortHolder
from paxos_rsm.v1 import kv_pb2
from tests.integration.late_copies import relay_with_late_copies
from tests.integration.manual.reader import Reader
from tests.manual import ROOT, blocks

pytestmark = pytest.mark.manual

PAGE = "docs/keys/grpc.md"
PROGRAMS = "## Put and get"
GRPCIO_MODULES = "grpc", "google.protobuf", "typing_extensions"
PAY = kv_pb2.KvCommand(put=kv_pb2.PutRequest(key=b"order", value=b"paid"))


@pytest.fixture
def reader(tmp_path):
    with PortHolder() as holder:
        reading = Reader(tmp_path, holder.take_row(6)[0])
        try:
            reading.start_cluster("paxos-rsm cluster --fresh")
            yield reading
        finally:
            reading.close()


def generate_stubs(reader):
    shutil.copytree(ROOT / "protos", reader.folder / "protos")
    reader.read(PAGE, end=PROGRAMS)


def leave_only_grpcio(reader):
    """Gives the reader a ``python`` that finds grpcio and its dependencies, but no other installed package."""
    libraries = reader.folder / "libraries"
    for name in GRPCIO_MODULES:
        source = Path(importlib.util.find_spec(name).origin)
        if source.name == "__init__.py":
            source = source.parent
        if name == "google.protobuf":
            source = source.parent
        libraries.mkdir(exist_ok=True)
        (libraries / source.name).symlink_to(source)
    python = reader.folder / "bin/python"
    python.parent.mkdir()
    python.write_text(f'#!/bin/sh\nPYTHONPATH="{libraries}" exec "{sys.executable}" -S "$@"\n')
    python.chmod(0o755)
    reader.environment["PATH"] = f"{python.parent}:{reader.environment['PATH']}"


def test_with_the_package(reader):
    reader.read(PAGE, begin=PROGRAMS)


def test_with_the_package_and_generated_stubs(reader):
    generate_stubs(reader)
    reader.read(PAGE, begin=PROGRAMS)


def test_without_the_package(reader):
    generate_stubs(reader)
    leave_only_grpcio(reader)
    assert "ModuleNotFoundError" in reader.run("python -c 'import paxos_rsm.client'")[1]
    reader.read(PAGE, begin=PROGRAMS)


@pytest.fixture
def new_session(tmp_path):
    (program,) = (block for block in blocks(PAGE) if block.file == "once.py")
    (tmp_path / program.file).write_text(program.text)
    return runpy.run_path(str(tmp_path / program.file))["Session"]


def test_a_command_that_is_repeated_after_a_failover_writes_once(new_session):
    with LocalCluster(3) as cluster, cluster.client(timeout_s=60) as kv:
        leader = cluster[cluster.wait_for_leader()]
        session = new_session([leader.endpoint, *cluster.endpoints])
        first = session.execute(1, PAY)
        leader.kill()
        assert session.execute(1, PAY).put.header.revision == first.put.header.revision
        assert kv.get("order").version == 1
        session.execute(2, PAY)
        assert kv.get("order").version == 2


def test_a_command_does_not_get_the_repeated_result_of_an_earlier_one(new_session):
    with LocalCluster(1) as cluster, relay_with_late_copies(cluster.endpoints[0]) as relay:
        session = new_session([relay])
        revisions = [session.execute(number, PAY).put.header.revision for number in (1, 2, 3)]
    assert revisions == [2, 3, 4]
