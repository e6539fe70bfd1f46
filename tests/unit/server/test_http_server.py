"""Which port answers what, and to whom."""

import asyncio
import json

import pytest

from paxos_rsm.errors import ConfigError
from tests.stage import simulated
from tests.unit.server.fakes import enable_auth
from tests.unit.server.http_stage import LAST, METRICS_PORT, OK, http_stage

pytestmark = simulated


async def test_the_metrics_port_serves_neither_the_json_api_nor_the_overview(http):
    request = b"POST /v3/kv/range HTTP/1.1\r\nHost: h\r\nContent-Length: 2\r\n\r\n{}"
    assert (await http.said(LAST % b"/readyz", port=METRICS_PORT)).startswith(OK)
    for with_keys in (request, LAST % b"/overview", LAST % b"/log"):
        answer = await http.said(with_keys, port=METRICS_PORT)
        assert answer.startswith(b"HTTP/1.1 404 ")
        assert b"only for monitoring" in answer


async def test_the_overview_uses_the_token_even_after_a_json_call_on_the_same_connection(http):
    api = b'POST /v3/kv/range HTTP/1.1\r\nHost: localhost\r\nContent-Length: 15\r\n\r\n{"key": "YQ=="}'
    overview = b"GET /overview HTTP/1.1\r\nHost: localhost\r\nAuthorization: %b\r\nConnection: close\r\n\r\n"
    enable_auth(http.stage.machine, "ann")
    for before in (b"", api):
        answer = await http.said(before + overview % b"ann")
        assert b'"user":"ann"' in answer


async def test_an_unknown_host_header_is_refused():
    """DNS rebinding: an attacker can point the name of a web page at this server."""
    async with http_stage(host_whitelist=("db.example",)) as http:
        assert (await http.said(b"GET /version HTTP/1.0\r\nHost: DB.example:2379\r\n\r\n")).startswith(OK)
        for path in (b"/version", b"/v3/kv/range"):
            answer = await http.said(b"POST %b HTTP/1.0\r\nHost: page.example\r\n\r\n" % path)
            assert answer.startswith(b"HTTP/1.1 421 ")
            assert b"--host-whitelist" in answer


async def test_a_port_in_use_is_a_config_error_that_names_the_flag(http):
    await asyncio.start_server(print, port=80)
    with pytest.raises(ConfigError, match=r"cannot listen for HTTP on .* --listen-http-urls"):
        await http.server.listen(["http://127.0.0.1:80"])


async def test_the_json_api_can_be_turned_off():
    async with http_stage(enable_grpc_gateway=False) as http:
        assert (await http.said(LAST % b"/version")).startswith(OK)
        answer = await http.said(b"POST /v3/kv/range HTTP/1.0\r\nContent-Length: 2\r\n\r\n{}")
        assert answer.startswith(b"HTTP/1.1 404 ")
        assert b"--enable-grpc-gateway" in answer


async def get_log(http, query="", *, host="localhost", token=""):
    """Returns the status and the JSON body."""
    answer = await http.said(
        f"GET /log{query} HTTP/1.0\r\nHost: {host}\r\nAuthorization: {token}\r\n\r\n".encode()
    )
    return int(answer.split()[1]), json.loads(answer.partition(b"\r\n\r\n")[2])


async def test_the_log_comes_in_pages_with_the_newest_entry_first(http, monkeypatch):
    monkeypatch.setattr("paxos_rsm.server.monitoring.admin_pages.LOG_ENTRIES_MAX", 1)
    await http.stage.call("KV/Put key: 'a'")
    await http.stage.call("KV/Put key: 'b'")
    _, newest = await get_log(http)
    _, older = await get_log(http, f"?slot={newest['next_slot']}")
    assert [each["commands"][0]["key"] for each in newest["entries"] + older["entries"]] == ["Yg==", "YQ=="]


@pytest.mark.parametrize("slot", ["", "-1", "one", "%C2%B2", str(2**64)])
async def test_the_log_refuses_an_invalid_slot(http, slot):
    assert (await get_log(http, f"?slot={slot}"))[0] == 400


async def test_the_log_is_hidden_from_other_web_pages_and_from_ordinary_users(http):
    assert (await get_log(http, host="page.example"))[0] == 421
    enable_auth(http.stage.machine, "ann")
    assert (await get_log(http, token="ann"))[0] == 403
