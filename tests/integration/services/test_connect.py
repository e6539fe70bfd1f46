"""Calls over HTTP/1.1 and HTTP/2, by the Connect protocol, at a server in this process."""

import asyncio
import base64
import gzip
import json
import threading
from contextlib import asynccontextmanager
from random import Random

import httpx
import pytest
from google.rpc import error_details_pb2, status_pb2

from paxos_rsm import Server, ServerConfig
from paxos_rsm.services.port import http_port as connect
from paxos_rsm.testing import PortHolder
from tests.stage import until
from tests.support.parcels import COUNT, FOLLOW, SEND, UPLOAD, Parcel, Parcels, drawn_parcel

PAGE = "https://shop.example"
JSON = {"content-type": "application/json"}


class Ports:
    """A server's HTTP clients, by port."""

    def __init__(self, server, machine, clients):
        self.server, self.machine = server, machine
        self.client, self.service, self.metrics = clients

    def method(self, path):
        return self.server._services.ports.grpc.calls.methods[path]


@pytest.fixture(params=["HTTP/1.1", "HTTP/2"])
def serving(request, tmp_path):
    @asynccontextmanager
    async def serve(machine_type=Parcels, **settings):
        with PortHolder() as holder:
            peer, *urls = (f"http://127.0.0.1:{port}" for port in holder.take_row(4))
            names = [f"listen_{kind}_urls" for kind in ("client", "service", "metrics")]
            settings |= {name: (url,) for name, url in zip(names, urls, strict=True)}
            config = ServerConfig(data_dir=str(tmp_path), listen_peer_urls=(peer,), **settings)
            versions = {"http1": request.param == "HTTP/1.1", "http2": request.param == "HTTP/2"}
            clients = [
                httpx.AsyncClient(base_url=url, trust_env=False, timeout=None, **versions) for url in urls[:2]
            ]
            clients.append(httpx.AsyncClient(base_url=urls[2], trust_env=False, timeout=None))
            async with (
                Server(config, machine := machine_type()) as server,
                clients[0],
                clients[1],
                clients[2],
            ):
                yield Ports(server, machine, clients)

    return serve


@pytest.fixture
async def ports(serving):
    async with serving(service_cors=(PAGE,)) as ports:
        yield ports


def enveloped(data, flags=0):
    return bytes([flags]) + len(data).to_bytes(4) + data


def envelopes(body):
    while body:
        end = 5 + int.from_bytes(body[1:5])
        yield body[0], body[5:end]
        body = body[end:]


async def stream(client, body, kind="json", **headers):
    """Returns the messages of a stream, and its end."""
    headers["content-type"] = f"application/connect+{kind}"
    response = await client.post(FOLLOW, content=body, headers=headers)
    assert (response.status_code, response.headers["content-type"]) == (200, headers["content-type"])
    *messages, (last_flags, end) = envelopes(memoryview(response.content))
    assert ({flags for flags, _ in messages} <= {0}, last_flags) == (True, 2)
    return [bytes(data) for _, data in messages], json.loads(bytes(end))


async def test_json_and_binary_calls_share_keys_metadata_and_metrics_at_both_ports(ports):
    headers = {"Idempotency-Key": "k", "Tenant": "t", "Trace-Bin": "/w", "Cookie": "é".encode()}
    first = await ports.service.post(SEND, json={"short_name": "é"}, headers=headers)
    assert (first.headers["content-type"], first.text) == (
        "application/json",
        '{"size":"1","shortName":"é"}\n',
    )
    assert ports.machine.metadata == {"idempotency-key": "k", "tenant": "t", "trace-bin": b"\xff"}
    headers["Content-Type"] = "Application/Proto; charset=x"
    retry = await ports.client.post(SEND, content=Parcel(short_name="é").SerializeToString(), headers=headers)
    assert retry.content == Parcel(size=1, short_name="é").SerializeToString()
    assert (ports.method(SEND).started, ports.machine.sent) == (2, 1)


async def test_messages_of_all_sizes_arrive_whole(ports):
    rng = Random(0)
    for size in (0, 2000, 2100, 65_000, 66_000, 1_000_000):
        (parcel := drawn_parcel(rng)).data = rng.randbytes(size)
        text = connect.response_as_json(parcel.SerializeToString(), Parcel)
        for body, coding in ((text, "identity"), (gzip.compress(text, 1), "gzip")):
            response = await ports.service.post(
                SEND, content=body, headers={**JSON, "content-encoding": coding}
            )
            parcel.size = ports.machine.sent
            assert Parcel.FromString(connect.request_from_json(response.content, Parcel)) == parcel


@pytest.mark.parametrize(("count", "reply_bytes"), [(1, 0), (5000, 0), (50, 20_000), (9, 300_000)])
async def test_a_stream_has_all_responses_in_order(ports, count, reply_bytes):
    wanted = [(size, reply_bytes * (size % 2)) for size in range(1, count + 1)]
    request = Parcel(size=count, reply_bytes=reply_bytes).SerializeToString()
    messages, end = await stream(ports.service, enveloped(request), "proto")
    assert ([(each.size, len(each.short_name)) for each in map(Parcel.FromString, messages)], end) == (
        wanted,
        {},
    )
    body = enveloped(gzip.compress(connect.response_as_json(request, Parcel)), 1)
    messages, end = await stream(ports.service, body, **{"connect-content-encoding": "gzip"})
    assert [
        (int(each["size"]), len(each.get("shortName", ""))) for each in map(json.loads, messages)
    ] == wanted


async def test_each_code_has_the_name_and_status_of_the_specification(ports):
    table = """canceled 499 unknown 500 invalid_argument 400 deadline_exceeded 504 not_found 404 already_exists 409
        permission_denied 403 resource_exhausted 429 failed_precondition 400 aborted 409 out_of_range 400
        unimplemented 501 internal 500 unavailable 503 data_loss 500 unauthenticated 401""".split()  # noqa: SIM905
    for number, (code, status) in enumerate(zip(table[::2], table[1::2], strict=True), 1):
        response = await ports.service.post(SEND, json={"failCode": number})
        assert (response.status_code, response.json()) == (
            int(status),
            {"code": code, "message": "é refused"},
        )


async def test_details_and_trailers_reach_a_page(ports):
    status, info = status_pb2.Status(code=5, message="x"), error_details_pb2.ErrorInfo(reason="GONE")
    status.details.add().Pack(info)
    status.details.add(type_url="type.googleapis.com/unheard.Of", value=b"\xff")
    files = {"grpc-status-details-bin": status.SerializeToString(), "hint": b"a, b", "id-bin": b"\xff"}
    request = connect.response_as_json(Parcel(size=1, fail_code=5, files=files).SerializeToString(), Parcel)

    response = await ports.service.post(SEND, content=request, headers={**JSON, "origin": PAGE})
    known, unknown = response.json()["details"]
    assert (known["type"], known["debug"]["reason"]) == ("google.rpc.ErrorInfo", "GONE")
    assert base64.b64decode(known["value"] + "==") == info.SerializeToString()
    assert unknown == {"type": "unheard.Of", "value": "/w"}
    assert (response.headers["trailer-hint"], response.headers["trailer-id-bin"]) == ("a, b", "/w")
    assert response.headers["access-control-expose-headers"] == "trailer-hint, trailer-id-bin"

    messages, end = await stream(ports.service, enveloped(request))
    assert (len(messages), end) == (
        1,
        {"error": response.json(), "metadata": {"hint": ["a, b"], "id-bin": ["/w"]}},
    )


async def test_bad_requests_name_their_cause_and_never_run(ports):
    large = b'{"shortName": "%b"}' % (b"x" * 4_000_000)
    zipped = {"content-encoding": "gzip"}
    for status, word, path, body, headers in [
        (400, "sise", SEND, b'{"sise": 1}', {}),
        (400, "base64", SEND, b'{"data": "a b c d"}', {"connect-protocol-version": "1"}),
        (400, "added", SEND, b'{"added": 1}', {"connect-protocol-version": "1"}),
        (400, "deep", SEND, b"[" * 100_000, {}),
        (400, "max-request-bytes", SEND, gzip.compress(large), zipped),
        (400, "max-request-bytes", SEND, large[:2_000_000] + b'"}', {}),
        (400, "gzip", SEND, b"{}", zipped),
        (400, "gzip", SEND, gzip.compress(b"{}")[:-1], zipped),
        (400, "gzip", SEND, gzip.compress(b"{}") + b"x", zipped),
        (501, "gzip", SEND, b"{}", {"content-encoding": "br"}),
        (400, "Timeout", SEND, b"{}", {"connect-timeout-ms": "1.5"}),
        (400, "Timeout", SEND, b"{}", {"connect-timeout-ms": "1" * 11}),
        (504, "not executed", SEND, b"{}", {"connect-timeout-ms": "0"}),
        (400, "idempotency-key", SEND, b"{}", {"idempotency-key": "é".encode()}),
        (415, "application/json", SEND, b"{}", {"content-type": "application/x-www-form-urlencoded"}),
        (415, "application/json", SEND, enveloped(b"{}"), {"content-type": "application/connect+json"}),
        (415, "application/connect+json", FOLLOW, b"{}", {}),
        (415, "gRPC-Web", SEND, enveloped(b""), {"content-type": "application/grpc-web+proto"}),
        (
            415,
            "gRPC-Web",
            "/paxos_rsm.v1.Admin/Status",
            enveloped(b""),
            {"content-type": "application/grpc-web"},
        ),
        (501, "streams only", UPLOAD, b"{}", {}),
        (404, SEND, "/Parcels/Send", b"{}", {}),
    ]:
        for client in (ports.service, ports.client):
            response = await client.post(path, content=body, headers={**JSON, **headers})
            assert (response.status_code, word in response.text) == (status, True), response.text
    assert (await ports.service.get(COUNT)).headers["allow"] == "POST"
    assert (await ports.metrics.post(SEND, json={})).is_error
    for body in (
        b"",
        b"{}",
        enveloped(b"{}", 1),
        enveloped(b"{}", 2),
        enveloped(b"{}")[:-1],
        enveloped(b"{}") * 2,
    ):
        messages, end = await stream(ports.service, body)
        assert (messages, end["error"]["code"]) == ([], "invalid_argument")
    assert (await ports.service.post(COUNT, json={})).json() == {}
    assert (ports.machine.sent, ports.method(FOLLOW).started) == (0, 0)


class UnmarkedParcels(Parcels):
    def Follow(self, request, context):
        yield request


async def test_a_refused_server_stream_ends_with_its_reason(serving):
    async with serving(UnmarkedParcels) as ports:
        messages, end = await stream(ports.service, enveloped(b"{}"))
        assert (messages, end["error"]["code"]) == ([], "unimplemented")
        assert "no_side_effects" in end["error"]["message"]
        for path, kind in ((FOLLOW, "application/json"), (UPLOAD, "application/connect+json")):
            assert (await ports.service.post(path, headers={"content-type": kind})).status_code == 501


async def test_a_body_above_the_limit_is_refused_before_it_is_sent(ports):
    reader, writer = await asyncio.open_connection("127.0.0.1", ports.service.base_url.port)
    head = f"POST {SEND} HTTP/1.1\r\nHost: h\r\nContent-Type: application/json\r\nContent-Length: {10**9}\r\n\r\n"
    writer.write(head.encode())
    assert b"max-request-bytes" in await reader.read()
    writer.close()


async def test_a_response_without_json_says_that_the_command_has_run(ports, monkeypatch):
    monkeypatch.setattr(Parcels, "Send", lambda *_: Parcel(due={"seconds": 2**60}))
    response = await ports.service.post(SEND, json={})
    assert (response.status_code, "has succeeded" in response.text) == (500, True)


@pytest.fixture
async def stuck(ports, monkeypatch):
    """The conversion of a large request, which ends when the test sets the yielded event."""
    is_converting, may_end, read = threading.Event(), threading.Event(), connect.request_from_json

    def slowly(data, *arguments, **options):
        if len(data) > 200_000:
            is_converting.set()
            may_end.wait()
        return read(data, *arguments, **options)

    monkeypatch.setattr(connect, "request_from_json", slowly)
    large = asyncio.ensure_future(ports.client.post(SEND, json={"shortName": "x" * 300_000}))
    try:
        await until(is_converting.is_set)
        yield may_end
    finally:
        may_end.set()
    assert (await large).is_success


async def test_other_calls_go_on_while_a_large_request_is_converted(ports, stuck):
    for size in (10, 10_000, 100_000):
        assert (await ports.service.post(SEND, json={"shortName": "x" * size})).is_success
    request = Parcel(reply_bytes=300_000).SerializeToString()
    assert (
        await ports.service.post(COUNT, content=request, headers={"content-type": "application/proto"})
    ).is_success


async def test_a_message_that_waits_for_its_turn_is_counted_and_can_time_out(ports, stuck, monkeypatch):
    body, pool = {"shortName": "x" * 300_000}, ports.server._services.ports.grpc.calls.budget.requests
    before = pool.size_bytes
    # The timeout must outlast the upload. Over HTTP/2, httpx fails if the response comes while it still sends.
    response = await ports.service.post(SEND, json=body, headers={"connect-timeout-ms": "3000"})
    assert (response.status_code, "not executed" in response.text) == (504, True)
    assert pool.size_bytes == before
    waiting = asyncio.ensure_future(ports.service.post(COUNT, json=body))
    await until(lambda: len(pool._delayed) == 2)  # neither client counts as slow
    assert pool.size_bytes > before + 300_000
    monkeypatch.setattr(pool, "is_exhausted", True)
    assert (await ports.service.post(SEND, json={"shortName": "x" * 3000})).status_code == 503
    stuck.set()
    assert (await waiting).is_success
    assert ports.machine.sent <= 1


async def test_a_timeout_and_a_leaving_client_end_waiting_calls(ports):
    response = await ports.service.post(COUNT, json={"size": 1}, headers={"connect-timeout-ms": "50"})
    assert response.json()["code"] == "deadline_exceeded"

    watch = {"content": enveloped(b"{}"), "headers": {"content-type": "application/connect+json"}}
    async with ports.client.stream("POST", FOLLOW, **watch) as response:
        assert response.status_code == 200
        await until(lambda: ports.method(FOLLOW).started)
        await ports.client._transport.aclose()
    await until(lambda: ports.method(FOLLOW).ended.total())


@pytest.mark.parametrize("serving", ["HTTP/1.1"], indirect=True)  # httpx fails on a PING after a GOAWAY
async def test_a_stop_ends_a_watch_and_the_threads(ports):
    await ports.service.post(SEND, json={"shortName": "x" * 10_000})
    waiting = asyncio.ensure_future(stream(ports.service, enveloped(b"{}")))
    await until(lambda: ports.method(FOLLOW).started)
    await ports.server.stop()
    assert (await waiting)[1]["error"]["code"] == "unavailable"
    await until(lambda: not any("paxos-rsm-json" in each.name for each in threading.enumerate()))


@pytest.mark.parametrize(
    ("settings", "open_ports"),
    [
        ({}, []),
        ({"cors": ("*",)}, []),
        ({"cors": (PAGE,)}, ["client"]),
        ({"service_cors": (PAGE,)}, ["service"]),
        ({"service_cors": (f"{PAGE}:443",)}, ["service"]),
        ({"service_cors": ("*",)}, ["service"]),
        ({"service_cors": ("https://other.example",)}, []),
    ],
)
async def test_only_an_allowed_page_can_call(serving, settings, open_ports):
    asked = {"origin": PAGE, "access-control-request-headers": "content-type,x-é".encode("latin-1")}
    async with serving(**settings) as ports:
        for name in ("client", "service"):
            client, is_open = getattr(ports, name), name in open_ports
            for response in (
                await client.options(SEND, headers=asked),
                await client.post(SEND, json={}, headers=asked),
            ):
                allowed = {
                    key.removeprefix("access-control-allow-"): value
                    for key, value in response.headers.items()
                }
                assert (response.status_code, allowed.get("origin")) == (
                    (200, PAGE) if is_open else (403, None)
                )
                assert ("content-type" in allowed.get("headers", "")) == is_open
                assert ("credentials" in allowed) == (is_open and ("*",) not in settings.values())
            rebound = {"origin": "http://evil.example", "host": "evil.example"}
            assert (await client.post(COUNT, json={}, headers=rebound)).is_success == (
                is_open and ("*",) in settings.values()
            )
        own = {"origin": str(ports.service.base_url).rstrip("/")}
        assert (await ports.service.post(COUNT, json={}, headers=own)).is_success == (
            settings.get("service_cors") == ("*",)
        )
        assert ports.machine.sent == len(open_ports)


async def test_without_the_gateway_no_port_serves_http_calls(serving):
    async with serving(enable_grpc_gateway=False) as ports:
        for client in (ports.client, ports.service):
            assert "--enable-grpc-gateway" in (await client.post(SEND, json={})).text
        assert ports.machine.sent == 0
