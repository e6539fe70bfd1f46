"""Draws HTTP/1 requests, and reads them both with RequestReader and with h11 alone."""

from itertools import pairwise

import h11

from paxos_rsm.net.builtin.http1.request_reader import HEAD_BYTES_MAX, RequestReader

USUAL = [b"User-Agent: curl/8.5 (a b)", b"accept: */*", b"X_1: a:b", b"Connection: close", b"Upgrade: h2c"]
UNUSUAL = [
    *(
        b"Host: again",
        b"ACCEPT: x",
        b"X:",
        b"X: ",
        b"X:a",
        b"X:  a",
        b"X: a ",
        b"X: a\tb",
        b"X: \xe9",
        b"X: a\0",
    ),
    *(b"X : a", b" folded", b": a", b"X", b"X.y: a", b"X: a\rY: b", b"X: a\nY: b", b"X: \x7f", b"\xe9: a"),
    *(b"Content-Length: " + size for size in (b"0", b"3", b"03", b"+3", b"-1", b"3, 3", b"1_0", b"9" * 21)),
    *(b"Transfer-Encoding: " + name for name in (b"chunked", b"Chunked", b"gzip", b"identity")),
]


def drawn_requests(rng):
    """Returns one to three requests, most of them in the usual form."""
    return b"".join(_drawn_request(rng) for _ in range(rng.randint(1, 3)))


def _drawn_request(rng):
    def usually(usual, *others):
        return usual if rng.random() < 0.93 else rng.choice(others)

    method = usually(rng.choice([b"GET", b"POST"]), b"HEAD", b"get", b"", b"\r\nGET", b"\nPOST")
    target = usually(b"/v3/kv/put?a=b:c", b"*", b"http://h/", b"/a b", b"/\xe9", b"")
    version = usually(rng.choice([b"1.1", b"1.0"]), b"1.2", b"2.0", b"1.10", b"1.1 ")
    lines = [*usually([b"Host: h:2379"], []), *rng.sample(USUAL, rng.randrange(3))]
    lines += rng.sample(UNUSUAL, rng.random() < 0.3)
    body = rng.choice([b"", b"{}\n", b"\r\n", b"GET / HTTP/1.1\r\nHost: h\r\n\r\n"])
    if rng.random() < 0.15:
        lines.append(b"Transfer-Encoding: chunked")
        body = b"%x\r\n%b\r\n" % (len(body), body) * bool(body) + b"0\r\n\r\n"
    elif body:
        lines.append(b"Content-Length: %d" % len(body))
    rng.shuffle(lines)
    return usually(b"\r\n", b"\n").join([b"%b %b HTTP/%b" % (method, target, version), *lines, b"", body])


def cut(rng, data):
    """Returns the data in pieces. It stays whole if it is so long that the limit on incomplete heads could apply."""
    places = [
        rng.randint(0, len(data)) for _ in range(rng.choice([0, 1, 2, 20]) * (len(data) < HEAD_BYTES_MAX))
    ]
    return [data[start:end] for start, end in pairwise([0, *sorted(places), len(data)])]


def by_reader(pieces):
    """Returns the head and the body of each request, and how the input ends: a status, "early" or "well"."""
    reader, found = RequestReader(), []
    try:
        for piece in pieces:
            reader.unparsed += piece
            while True:
                if reader.is_in_body:
                    found[-1][-1] += (part := reader.read_body())
                    if not part and reader.is_in_body:
                        break
                elif head := reader.read_head():
                    found.append([head.method, head.target, head.version, list(head.headers.items()), b""])
                else:
                    break
    except h11.RemoteProtocolError as error:
        return found, error.error_status_hint
    return found, "early" if reader.is_in_request else "well"


def by_h11(data):
    """Like :func:`by_reader`. h11 reads every byte, except the empty lines before a request."""
    found = []
    while data := data.lstrip(b"\r\n"):
        parser = h11.Connection(h11.SERVER, HEAD_BYTES_MAX)
        parser.receive_data(data)
        try:
            while not isinstance(event := parser.next_event(), h11.EndOfMessage):
                if event is h11.NEED_DATA:
                    return found, "early"
                if isinstance(event, h11.Data):
                    found[-1][-1] += event.data
                    continue
                values = {}
                for name, value in event.headers:
                    values.setdefault(name.decode(), []).append(value.decode("latin-1"))
                line = (each.decode() for each in (event.method, event.target, event.http_version))
                found.append([*line, [(name, ", ".join(each)) for name, each in values.items()], b""])
        except h11.RemoteProtocolError as error:
            return found, error.error_status_hint
        data = parser.trailing_data[0]
    return found, "well"
