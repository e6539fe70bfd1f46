"""The mapping of errors to HTTP."""

from paxos_rsm.wire.codes import StatusCode
from paxos_rsm.wire.http1.http_responses import HTTP_STATUS


def test_every_status_of_grpc_has_one_of_http():
    assert set(HTTP_STATUS) == set(StatusCode)
