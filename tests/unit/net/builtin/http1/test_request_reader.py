"""The fast path for usual heads gives the same requests as h11."""

from collections import Counter
from random import Random

import h11
import pytest

from paxos_rsm.net.builtin.http1.request_reader import HEAD_BYTES_MAX, RequestHead
from tests.campaigns.fuzz.mutate import edit_bytes
from tests.support.http_requests import UNUSUAL, by_h11, by_reader, cut, drawn_requests

POST = b"POST /a.B/C HTTP/1.1\r\nHost: h\r\nUser-Agent: a (b)\r\nContent-Length: 3\r\n\r\n{}\n"


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_mutated_requests_in_any_pieces_are_read_as_by_h11(seed):
    rng, ends = Random(seed), Counter()
    for _ in range(1500):
        data = drawn_requests(rng)
        for _ in range(rng.choice([0, 0, 1, 3])):
            data = edit_bytes(rng, data, drawn_requests(rng))
        expected, pieces = by_h11(data), cut(rng, data)
        assert by_reader(pieces) == expected, pieces
        ends[expected[1]] += 1
    assert min(ends["well"], ends["early"], ends[400]) > 50, ends


@pytest.mark.slow
def test_any_byte_at_any_place_of_a_usual_head_is_read_as_by_h11():
    for at in range(len(POST)):
        for byte in b"\0\t\n\x0b\r !,-/09:A_~\x7f\x85\xa0\xb2\xff":
            for rest in (POST[at:], POST[at + 1 :]):
                data = POST[:at] + bytes([byte]) + rest
                assert by_reader([data]) == by_h11(data), data


def test_each_unusual_header_is_read_as_by_h11():
    for line in UNUSUAL:
        for request in (POST, POST.replace(b"Content-Length", b"Other")):
            data = request.replace(b"\r\n\r\n", b"\r\n%b\r\n\r\n" % line) + POST
            assert by_reader([data]) == by_h11(data), line
    assert by_reader([POST.replace(b"Host", b"Other")]) == ([], 400)


def test_usual_requests_need_no_h11_even_after_an_empty_line(monkeypatch):
    monkeypatch.delattr(h11, "Connection")
    found, end = by_reader([POST + b"\r\n" + POST[:-1], POST[-1:]])
    assert ([body for *_, body in found], end) == ([b"{}\n"] * 2, "well")


def test_a_head_that_never_ends_is_refused():
    assert by_reader([b"GET / HTTP/1.1\r\nX: ", b"a" * HEAD_BYTES_MAX]) == ([], 431)


@pytest.mark.parametrize(
    ("method", "version", "headers", "keeps_alive"),
    [
        ("GET", "1.1", {}, True),
        ("GET", "1.1", {"connection": "Upgrade, HTTP2-Settings", "upgrade": "h2c"}, True),
        ("GET", "1.1", {"connection": "TE, Close"}, False),
        ("GET", "1.1", {"upgrade": "WebSocket"}, False),
        ("GET", "1.0", {"connection": "keep-alive"}, False),
        ("GET", "2.0", {}, False),
        ("CONNECT", "1.1", {}, False),
    ],
)
def test_whether_another_request_may_follow(method, version, headers, keeps_alive):
    assert RequestHead(method, "/", version, headers).keeps_alive is keeps_alive
