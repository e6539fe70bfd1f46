import grpc

from paxos_rsm.net.builtin.codes import StatusCode, code_of_http_status, code_of_reset
from paxos_rsm.net.builtin.http2_frames import ErrorCode


def test_codes_are_those_of_grpc():
    assert {each.name: each.value for each in StatusCode} == {
        each.name: each.value[0] for each in grpc.StatusCode
    }


def test_resets_and_http_statuses_have_a_code_even_if_they_are_unknown():
    assert [code_of_reset(each) for each in (ErrorCode.CANCEL, 99)] == [
        StatusCode.CANCELLED,
        StatusCode.INTERNAL,
    ]
    assert [code_of_http_status(each) for each in (503, 418)] == [StatusCode.UNAVAILABLE, StatusCode.UNKNOWN]
