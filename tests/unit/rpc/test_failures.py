"""Conversion of gRPC status codes to the client's exceptions."""

from paxos_rsm.errors import (
    ClientError,
    DeadlineExceeded,
    InvalidArgument,
    OutOfRange,
    ResourceExhausted,
    Unavailable,
)
from paxos_rsm.rpc.failures import code_name, error_of
from paxos_rsm.wire.codes import StatusCode


def test_a_status_code_maps_to_an_exception_with_the_servers_message():
    for code, error in {
        StatusCode.INVALID_ARGUMENT: InvalidArgument,
        StatusCode.NOT_FOUND: InvalidArgument,
        StatusCode.FAILED_PRECONDITION: InvalidArgument,
        StatusCode.OUT_OF_RANGE: OutOfRange,
        StatusCode.RESOURCE_EXHAUSTED: ResourceExhausted,
        StatusCode.UNAVAILABLE: Unavailable,
        StatusCode.DEADLINE_EXCEEDED: DeadlineExceeded,
        StatusCode.INTERNAL: ClientError,
        StatusCode.UNKNOWN: ClientError,
    }.items():
        raised = error_of(code, "etcdserver: as it is")
        assert (type(raised), str(raised)) == (error, "etcdserver: as it is"), code


def test_an_empty_message_is_replaced_by_the_name_of_the_code():
    assert "UNAVAILABLE" in str(error_of(14, ""))  # 14 is UNAVAILABLE; 99 is undefined
    assert "code 99" in str(error_of(99, ""))
    assert code_name(8) == "RESOURCE_EXHAUSTED"
