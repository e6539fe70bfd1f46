"""Serves ``google.longrunning.Operations`` from Google's stubs, and calls it with Google's client.

It runs in ``google_python()``. The modules of ``jobs.proto`` in test_operations_service.py must be on the path.
"""

import grpc
from google.api_core import exceptions, operation
from google.api_core.operations_v1 import OperationsClient
from google.longrunning.operations_pb2 import ListOperationsResponse, Operation
from google.longrunning.operations_pb2_grpc import OperationsServicer
from google.protobuf.empty_pb2 import Empty
from google.rpc import code_pb2, error_details_pb2, status_pb2
from grpc_status import rpc_status
from jobs_pb2_grpc import JobsServicer, JobsStub

from paxos_rsm.grpcio import ServiceMachine, new_uuid, no_side_effects
from paxos_rsm.testing.local.cluster import LocalCluster
from tests.integration.waiting import TIMEOUT_S, eventually, same_state

PAGE_SIZE = 2


def details_of(name):
    return [
        error_details_pb2.ErrorInfo(reason="NO_OPERATION"),
        error_details_pb2.ResourceInfo(resource_name=name),
    ]


class Jobs(ServiceMachine, OperationsServicer, JobsServicer):
    def __init__(self):
        self.operations = {}

    def Start(self, request, context):
        name = f"operations/{new_uuid(context)}"
        self.operations[name] = Operation(name=name)
        return self.operations[name]

    @no_side_effects
    def GetOperation(self, request, context):
        return self._find(request.name, context)

    @no_side_effects
    def ListOperations(self, request, context):
        names = sorted(name for name in self.operations if name > request.page_token)
        page = [self.operations[name] for name in names[:PAGE_SIZE]]
        token = page[-1].name if len(names) > PAGE_SIZE else ""
        return ListOperationsResponse(operations=page, next_page_token=token)

    def CancelOperation(self, request, context):
        found = self._find(request.name, context)
        found.done, found.error.code = True, code_pb2.CANCELLED
        return Empty()

    def DeleteOperation(self, request, context):
        del self.operations[self._find(request.name, context).name]
        return Empty()

    def _find(self, name, context):
        if name not in self.operations:
            status = status_pb2.Status(code=code_pb2.NOT_FOUND, message="no such operation")
            for detail in details_of(name):
                status.details.add().Pack(detail, deterministic=True)
            context.abort_with_status(rpc_status.to_status(status))
        return self.operations[name]

    def dump(self):
        return ListOperationsResponse(operations=self.operations.values()).SerializeToString()

    def load(self, state):
        self.operations = {each.name: each for each in ListOperationsResponse.FromString(state).operations}


def check_not_found(call, name):
    try:
        call(name)
    except exceptions.NotFound as error:
        found = error.reason, error.details
    else:
        found = None
    assert found == ("NO_OPERATION", details_of(name)), found


def check(cluster, channel, leader):
    def agreed_slot():
        return eventually(lambda: same_state(cluster), "equal states")[0]

    def check_reads(names):
        before = agreed_slot()
        assert [each.name for each in client.list_operations("operations", "")] == names
        assert [client.get_operation(name).name for name in names] == names
        check_not_found(client.get_operation, "operations/unknown")
        assert agreed_slot() == before, "a read has taken a slot"

    client, jobs = OperationsClient(channel), JobsStub(channel)
    names = sorted({jobs.Start(Empty(), TIMEOUT_S).name for _ in range(5)})
    assert len(names) == 5, names
    check_reads(names)
    future = operation.from_gapic(client.get_operation(names[0]), client, Empty)
    assert not future.done()

    leader.kill()
    assert future.cancel()
    assert future.cancelled()
    before = agreed_slot()
    client.delete_operation(deleted := names.pop())
    assert agreed_slot() > before, "a command has taken no slot"
    check_not_found(client.cancel_operation, deleted)
    check_reads(names)

    cluster.start(timeout_s=TIMEOUT_S)  # the old leader derives the same names from its log
    agreed_slot()


def main():
    with LocalCluster(3, machine="tests.interop.operations_program:Jobs") as cluster:
        leader = cluster[cluster.wait_for_leader(TIMEOUT_S)]
        # grpcio connects to the first address that works.
        addresses = [leader.endpoint, *(each.endpoint for each in cluster if each is not leader)]
        with grpc.insecure_channel(f"ipv4:{','.join(addresses)}", [("grpc.enable_http_proxy", 0)]) as channel:
            check(cluster, channel, leader)


if __name__ == "__main__":
    main()
