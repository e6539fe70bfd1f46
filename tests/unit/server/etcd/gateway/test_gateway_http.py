"""The JSON API of a server, with aiohttp as the client."""

import asyncio
import json
import logging

import pytest

from paxos_rsm.store.machine.types import LeaseGrant
from tests.stage import simulated, until
from tests.unit.server.etcd.gateway.http_client import b64, gateway
from tests.unit.server.fakes import enable_auth
from tests.unit.server.http_stage import REQUEST_BYTES_MAX

pytestmark = simulated


@pytest.fixture
async def http():
    """An HTTP client of a simulated server with an empty store."""
    async with gateway() as each:
        yield each


@pytest.mark.slow
async def test_the_token_is_in_the_header_authorization(http):
    enable_auth(http.stage.machine)
    put = {"key": b64(b"a"), "value": b64(b"1")}
    status, refusal = await http.post("/v3/kv/put", put)
    assert (status, refusal["message"]) == (400, "etcdserver: user name is empty")
    _, login = await http.post("/v3/auth/authenticate", {"name": "root", "password": "pw"})
    for value in (login["token"], f"Bearer {login['token']}"):
        assert (await http.post("/v3/kv/put", put, headers={"Authorization": value}))[0] == 200
    assert (await http.post("/v3/kv/put", put, headers={"Authorization": "x"}))[0] == 401


async def lines(response):
    """Yields the JSON objects of a streamed response."""
    async for line in response.content:
        yield json.loads(line)


@pytest.mark.parametrize("prefix", ["/v3", "/v3beta"])
async def test_what_is_put_is_found_in_etcds_own_json(http, prefix):
    config = http.stage.config
    header = {"cluster_id": str(config.cluster_id), "member_id": str(config.member_id), "raft_term": "1"}
    put = await http.post(f"{prefix}/kv/put", {"key": "Zm9v", "value": "YmFy"})
    assert put == (200, {"header": {**header, "revision": "2"}})
    kv = {"key": "Zm9v", "create_revision": "2", "mod_revision": "2", "version": "1", "value": "YmFy"}
    found = await http.post(f"{prefix}/kv/range", {"key": "Zm9v"})
    assert found == (200, {"header": {**header, "revision": "2"}, "kvs": [kv], "count": "1"})
    deleted = await http.post(f"{prefix}/kv/deleterange", {"key": "Zm9v", "prev_kv": True})
    assert deleted[1] == {"header": {**header, "revision": "3"}, "deleted": "1", "prev_kvs": [kv]}
    assert (await http.post(f"{prefix}/kv/compaction", {"revision": "3"}))[0] == 200


async def test_errors_are_etcds_with_the_status_of_http(http):
    empty = "etcdserver: key is not provided"
    # `code` is the gRPC status: 3 is INVALID_ARGUMENT, and 11 is OUT_OF_RANGE.
    assert await http.post("/v3/kv/range") == (400, {"error": empty, "message": empty, "code": 3})
    future = await http.post("/v3/kv/range", {"key": "Zm9v", "revision": 99})
    assert future[0] == 400
    assert future[1]["code"] == 11
    assert (await http.post("/v3/lease/revoke", {"ID": 9}))[0] == 404
    assert (await http.post("/v3/lease/grant", {"TTL": 10, "ID": 9}))[0] == 200
    exists = await http.post("/v3/lease/grant", {"TTL": 10, "ID": 9})
    assert exists[0] == 412
    assert exists[1]["message"] == "etcdserver: lease already exists"
    assert (await http.post("/v3/maintenance/transfer-leadership"))[0] == 412
    assert (await http.post("/v3/election/leader", {"name": "ZQ=="}))[0] == 500


async def test_without_a_leader_it_is_503():
    async with gateway() as http:
        await http.stage.set_leader(False)
        words = "etcdserver: no leader"
        assert await http.post("/v3/kv/range", {"key": "Zm9v"}) == (
            503,
            {"error": words, "message": words, "code": 14},
        )
        assert await http.get("/health") == (503, '{"health":"false","reason":"RAFT NO LEADER"}')
        assert await http.get("/livez") == (200, "ok\n")
        await http.stage.set_leader(True)
        assert await http.get("/health") == (200, '{"health":"true","reason":""}')


async def test_leases_under_both_their_paths(http):
    await http.post("/v3/lease/grant", {"TTL": "60", "ID": "77"})
    await http.post("/v3/kv/put", {"key": "Zm9v", "lease": "77"})
    for path in ("/v3/lease", "/v3/kv/lease"):
        _, left = await http.post(f"{path}/timetolive", {"ID": 77, "keys": True})
        assert (left["TTL"], left["grantedTTL"], left["keys"]) == ("60", "60", ["Zm9v"])
        assert (await http.post(f"{path}/leases"))[1]["leases"] == [{"ID": "77"}]
    async with http.session.post(
        f"{http.url}/v3/lease/keepalive", data=b'{"ID": 77}\n{"ID": "78"}'
    ) as response:
        kept = [each["result"] async for each in lines(response)]
    # lease 78 does not exist
    assert [(each["ID"], each.get("TTL")) for each in kept] == [("77", "60"), ("78", None)]
    assert (await http.post("/v3/kv/lease/revoke", {"ID": 77}))[0] == 200


async def test_a_watch_streams_json_lines_until_the_client_disconnects(http):
    await http.put(b"foo", b"1")
    body = json.dumps({"create_request": {"key": b64(b"foo"), "start_revision": "1"}})
    async with http.session.post(f"{http.url}/v3/watch", data=body) as response:
        assert response.status == 200
        coming = lines(response)
        assert (await anext(coming))["result"]["created"] is True
        past = (await anext(coming))["result"]["events"]
        assert past == [
            {
                "kv": {
                    "key": b64(b"foo"),
                    "create_revision": "2",
                    "mod_revision": "2",
                    "version": "1",
                    "value": b64(b"1"),
                }
            }
        ]
        await http.post("/v3/kv/deleterange", {"key": b64(b"foo")})
        (event,) = (await anext(coming))["result"]["events"]
        assert (event["type"], event["kv"]) == ("DELETE", {"key": b64(b"foo"), "mod_revision": "3"})
        assert http.stage.etcd.watch_count == 1
    await until(lambda: not http.stage.etcd.watch_count)


async def test_a_lock_waiter_that_disconnects_or_times_out_loses_its_key(http):
    http.stage.execute(LeaseGrant(60, 1))
    http.stage.execute(LeaseGrant(60, 2))
    status, held = await http.post("/v3/lock/lock", {"name": b64(b"l"), "lease": 1})
    assert (status, held["key"]) == (200, b64(b"l/1"))

    # The waiter disconnects.
    waiting = asyncio.create_task(http.post("/v3/lock/lock", {"name": b64(b"l"), "lease": 2}))
    await until(lambda: len(http.keys(b"l/")) == 2)
    waiting.cancel()
    await until(lambda: [kv.key for kv in http.keys(b"l/")] == [b"l/1"])

    # The waiter's deadline passes.
    late = await http.post("/v3/lock/lock", {"name": b64(b"l"), "lease": 2}, headers={"Grpc-Timeout": "100m"})
    words = "context deadline exceeded"
    assert late == (504, {"error": words, "message": words, "code": 4})
    await until(lambda: [kv.key for kv in http.keys(b"l/")] == [b"l/1"])
    assert (await http.post("/v3/lock/unlock", {"key": held["key"]}))[0] == 200


async def test_an_election_over_http(http):
    http.stage.execute(LeaseGrant(60, 1))
    asked = {"name": b64(b"e"), "lease": 1, "value": b64(b"me")}
    _, elected = await http.post("/v3/election/campaign", asked)
    leader = elected["leader"]
    assert leader == {"name": b64(b"e"), "key": b64(b"e/1"), "rev": "2", "lease": "1"}
    async with http.session.post(
        f"{http.url}/v3/election/observe", data=json.dumps({"name": b64(b"e")})
    ) as response:
        coming = lines(response)
        assert (await anext(coming))["result"]["kv"]["value"] == b64(b"me")
        await http.post("/v3/election/proclaim", {"leader": leader, "value": b64(b"still me")})
        assert (await anext(coming))["result"]["kv"]["value"] == b64(b"still me")
        # An error that ends a running stream is its last line.
        await http.stage.etcd.drain(1.0)
        words = {"grpc_code": 14, "http_code": 503, "message": "etcdserver: server stopped"}
        assert (await anext(coming))["error"] == {**words, "http_status": "Service Unavailable"}


async def test_a_malformed_request_gets_400_and_logs_no_warning(http, caplog):
    for path, body in (
        ("/v3/kv/range", b'{"key":'),
        ("/v3/kv/txn", b'{"success":[{"request_txn":' * 90 + b"{}" + b"}]}" * 90),
        ("/v3/watch", b"[]"),
        ("/v3/watch", b'{"create_request":{"key":"?"}}'),
        ("/v3/watch", b"x" * 300_000),
        ("/v3/lock/lock", b"{} {}"),
    ):
        status, refusal_body = await http.post(path, body)
        assert (status, refusal_body["code"]) == (400, 3), body[:30]
        assert set(refusal_body) == {"error", "message", "code"}
    assert not [each for each in caplog.records if each.levelno >= logging.WARNING]


async def test_other_paths_methods_and_sizes_are_refused_in_json(http):
    assert (await http.post("/v3/nothing"))[0] == 404
    async with http.session.get(f"{http.url}/v3/kv/range") as response:
        assert response.status == 405
        assert response.headers["Allow"] == "POST"
        assert (await response.json())["code"] == 12
    large = await http.post("/v3/kv/put", {"key": b64(b"k"), "value": b64(bytes(REQUEST_BYTES_MAX + 1))})
    words = "etcdserver: request is too large"
    assert large == (400, {"error": words, "message": words, "code": 3})
    larger = await http.post("/v3/kv/put", bytes(2 * REQUEST_BYTES_MAX + 70_000))
    assert larger == (413, {"error": words, "message": words, "code": 3})
    assert (await http.post("/v3/kv/range", headers={"Grpc-Timeout": "soon"}))[0] == 400


@pytest.mark.slow
async def test_a_call_above_the_concurrency_limit_gets_429():
    async with gateway() as http:
        http.stage.server._services.ports.grpc.calls.count_max = 1
        http.stage.hold()
        first = asyncio.create_task(http.post("/v3/kv/range", {"key": "Zm9v"}))
        await until(lambda: http.stage.reads == 1)
        assert (await http.post("/v3/kv/range", {"key": "Zm9v"}))[0] == 429
        http.stage.release()
        assert (await first)[0] == 200
        assert (await http.post("/v3/kv/range", {"key": "Zm9v"}))[0] == 200


# ---- web pages -------------------------------------------------------------------------------------------------

PAGE = "https://console.example"
PUT = {"key": "Zm9v", "value": "YmFy"}


async def test_a_web_page_from_an_unlisted_origin_may_not_write():
    async with gateway(cors=(PAGE,)) as http:
        revision = http.stage.machine.revision
        for origin in ("https://evil.example", "null", f"{PAGE}:444", f"{PAGE}.evil.example", ""):
            for path in ("/v3/kv/put", "/v3/watch", "/v3/nothing"):
                status, refusal_body = await http.post(path, PUT, headers={"Origin": origin})
                assert (status, refusal_body["code"]) == (403, 7)
                assert f"{origin!r} may not use this server; the flag --cors" in refusal_body["message"]
            options = {"Origin": origin, "Access-Control-Request-Method": "POST"}
            async with http.session.options(f"{http.url}/v3/kv/put", headers=options) as response:
                assert response.status == 403
                assert "Access-Control-Allow-Origin" not in response.headers
        assert http.stage.machine.revision == revision


async def test_the_servers_own_page_may_write_but_not_under_a_name_that_an_attacker_points_here(http):
    rebound = f"evil.example:{http.url.rpartition(':')[2]}"
    status, refusal_body = await http.post(
        "/v3/kv/put", PUT, headers={"Host": rebound, "Origin": f"http://{rebound}"}
    )
    assert (status, refusal_body["code"]) == (403, 7)
    assert not http.keys(b"foo")
    status, _ = await http.post("/v3/kv/put", PUT, headers={"Origin": http.url})
    assert status == 200
    status, _ = await http.post("/v3/kv/put", PUT, headers={"Host": rebound, "Origin": f"http://{rebound}"})
    assert status == 403
    async with http.session.get(f"{http.url}/overview", headers={"Host": rebound}) as response:
        assert response.status == 421


@pytest.mark.parametrize("allowed", [PAGE, "*"])
async def test_an_allowed_origin_gets_cors_headers(allowed):
    async with gateway(cors=(allowed, "http://127.0.0.1:1")) as http:
        asked = {"Origin": PAGE, "Access-Control-Request-Method": "POST"}
        watch = json.dumps({"create_request": {"key": "Zm9v"}}).encode()
        for method, path, data, status in (
            ("OPTIONS", "/v3/kv/put", None, 200),
            ("POST", "/v3/kv/put", json.dumps(PUT).encode(), 200),
            ("POST", "/v3/watch", watch, 200),
            ("POST", "/v3/kv/range", b"{", 400),
            ("GET", "/health", None, 200),
        ):
            async with http.session.request(
                method, f"{http.url}{path}", data=data, headers=asked
            ) as response:
                assert response.status == status
                assert response.headers["Access-Control-Allow-Origin"] == PAGE
                assert response.headers["Vary"] == "Origin"
                assert "POST" in response.headers["Access-Control-Allow-Methods"]
        assert http.keys(b"foo")[0].version == 1
