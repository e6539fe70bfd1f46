"""A worker uses the locks of a store beside a service, which sends callers of keys to the page on a second cluster."""

from contextlib import closing

import pytest

from paxos_rsm.testing import PortHolder
from tests.integration.manual.reader import Reader
from tests.integration.waiting import eventually

pytestmark = pytest.mark.manual

PROTO = """
syntax = "proto3";

service Reports { rpc Publish(Report) returns (Report); }

message Report { string text = 1; uint64 token = 2; }
"""
SERVICE = """
import grpc
from paxos_rsm.grpcio import ServiceMachine

from reports_pb2 import Report
from reports_pb2_grpc import ReportsServicer


class Reports(ServiceMachine, ReportsServicer):
    latest: Report = Report()

    def Publish(self, request, context):
        if request.token < self.latest.token:
            context.abort(grpc.StatusCode.FAILED_PRECONDITION, "another worker has taken over")
        self.latest = request
        return request
"""
WORKER = """
import grpc, sys
from paxos_rsm import Client
from paxos_rsm.grpcio import FailoverChannel
from reports_pb2 import Report
from reports_pb2_grpc import ReportsStub

members = "127.0.0.1:2379", "127.0.0.1:2381", "127.0.0.1:2383"
reports = ReportsStub(FailoverChannel([grpc.insecure_channel(each) for each in members]))
with Client(sys.argv[1]) as kv, kv.lock("app/report") as lock:
    report = reports.Publish(Report(text="all is well", token=lock.fencing_token), timeout=30)
    print("published with token", report.token)
"""


def test_a_worker_passes_the_token_of_one_cluster_to_another(tmp_path):
    with PortHolder() as holder, closing(Reader(tmp_path, holder.take_row(6)[0])) as reader:
        for file, text in {"reports.proto": PROTO, "reports.py": SERVICE, "worker.py": WORKER}.items():
            (tmp_path / file).write_text(reader.here(text))
        reader.type("python -m grpc_tools.protoc -I . --python_out=. --grpc_python_out=. reports.proto")
        reader.start_cluster("paxos-rsm cluster --machine reports:Reports")
        port = holder.take_row(6)[0]
        keys, output = reader.start(f"exec paxos-rsm cluster --base-port {port}")
        eventually(lambda: "leader: n" in output.read_text(), "leader of the store")

        assert "published with token" in reader.type(f"python worker.py 127.0.0.1:{port}")
        for line, words in (
            ("call Reports Publish text=late token=1", "FAILED_PRECONDITION"),
            ("put a 1", "docs/operate/deploy.md#a-second-cluster"),
            ("lock job true", "docs/operate/deploy.md#a-second-cluster"),
        ):
            code, said = reader.run(f"paxos-rsm {line}")
            assert (code, words in said) == (1, True), said
        keys.terminate()
        keys.wait()
