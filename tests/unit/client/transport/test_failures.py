from paxos_rsm.client.transport.failures import code_name, error_of
from paxos_rsm.errors import (
    ClientError,
    DeadlineExceeded,
    InvalidArgument,
    OutOfRange,
    ResourceExhausted,
    Unavailable,
)
from paxos_rsm.wire.codes import StatusCode


def test_a_code_is_an_exception_with_the_servers_own_words():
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
        made = error_of(code, "etcdserver: as it is")
        assert (type(made), str(made)) == (error, "etcdserver: as it is"), code


def test_a_server_without_a_word_is_given_one():
    assert "UNAVAILABLE" in str(error_of(14, ""))
    assert "code 99" in str(error_of(99, ""))
    assert code_name(8) == "RESOURCE_EXHAUSTED"
