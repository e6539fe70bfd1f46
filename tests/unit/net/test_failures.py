"""Conversion of gRPC status codes to the client's exceptions."""

from paxos_rsm import LeaseNotFound, PermissionDenied, RequestTooLarge, Unauthenticated
from paxos_rsm.errors import (
    ClientError,
    DeadlineExceeded,
    InvalidArgument,
    OutOfRange,
    ResourceExhausted,
    Unavailable,
)
from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.net.failures import KeyNotFound, LeaseExists, TooManyOperations, code_name, error_of
from paxos_rsm.store.machine import access, types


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


def test_the_refusals_of_the_store_have_types_and_codes():
    for refusal, kind in (
        (types.LEASE_NOT_FOUND, LeaseNotFound),
        (types.LEASE_EXISTS, LeaseExists),
        (types.KEY_NOT_FOUND, KeyNotFound),
        (types.TOO_MANY_OPS, TooManyOperations),
        (types.REQUEST_TOO_LARGE, RequestTooLarge),
        (types.EMPTY_KEY, InvalidArgument),
        (access.PERMISSION_DENIED, PermissionDenied),
        (access.INVALID_TOKEN, Unauthenticated),
        (access.USER_EMPTY, Unauthenticated),
    ):
        error = error_of(refusal.code, refusal.message)
        assert (type(error), error.code) == (kind, refusal.code)
        assert isinstance(error, InvalidArgument)
    assert type(error_of(StatusCode.RESOURCE_EXHAUSTED, types.REQUEST_TOO_LARGE.message)) is ResourceExhausted


def test_an_empty_message_is_replaced_by_the_name_of_the_code():
    assert "UNAVAILABLE" in str(error_of(14, ""))  # 14 is UNAVAILABLE; 99 is undefined
    assert "code 99" in str(error_of(99, ""))
    assert code_name(8) == "RESOURCE_EXHAUSTED"
