"""The heads of responses, and the mapping of errors to HTTP."""

import pytest

from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.net.builtin.http1.http_responses import HTTP_STATUS, Response, encode_head


def test_every_status_of_grpc_has_one_of_http():
    assert set(HTTP_STATUS) == set(StatusCode)


@pytest.mark.parametrize("headers", [{"A": "b\r\nSet-Cookie: c"}, {"A": "b\n"}, {"A\r": "b"}, {"A": "\0"}])
def test_a_header_cannot_end_its_line(headers):
    with pytest.raises(ValueError, match="line break"):
        encode_head(Response(200, headers=headers))
