"""Which web pages may call the server. test_gateway_http.py tests this over HTTP."""

import asyncio

import pytest

from paxos_rsm.net.builtin.http1.origins import Origins

PAGE = "https://console.example"


def status(origins, host, *, origin=None, path="/v3/kv/put", is_secure=False):
    """Returns the status of the refusal, or 200."""
    headers = {"host": host} if origin is None else {"host": host, "origin": origin}
    refusal = origins.refusal(path, headers, is_secure=is_secure)
    return 200 if refusal is None else refusal.status


def test_an_unlisted_origin_gets_403_and_no_cors_headers():
    refusal = Origins([PAGE]).refusal("/v3/kv/put", {"host": "db.example", "origin": "null"}, is_secure=False)
    assert refusal.status == 403
    assert b"'null' may not use this server" in refusal.body
    assert Origins([PAGE]).headers("null") == {}


def test_listed_origins_and_requests_without_an_origin_are_allowed():
    for origins in (Origins([PAGE]), Origins(["*"])):
        assert status(origins, "db.example", origin=PAGE) == 200
        assert origins.headers(PAGE)["Access-Control-Allow-Origin"] == PAGE
    assert status(Origins(), "db.example") == 200
    assert Origins(["*"]).headers(None) == {}


def test_a_name_that_an_attacker_has_pointed_at_the_server_opens_nothing():
    """DNS rebinding: page and server have the same origin, so the browser protects nothing."""
    for origins in (Origins(), Origins(hosts=["*"]), Origins(own_urls=["http://db.example:2379"])):
        assert status(origins, "evil.example:2379", origin="http://evil.example:2379") == 403
        for host in ("evil.example:2379", "localhost.evil.example:2379", "", "[::1", "a b", "\xff"):
            assert status(origins, host, path="/overview") == 421
        assert status(origins, "evil.example:2379", path="/metrics") == 200, "scrapers use any name"


@pytest.mark.parametrize(
    "host",
    ["127.0.0.1:2379", "[::1]:2379", "localhost:2379", "DB.example:2379", "lb.example", "named.example:1"],
)
def test_the_servers_own_page_works_under_the_names_that_it_is_known_by(host):
    own_urls = ["http://db.example:2379", "https://lb.example", "http://0.0.0.0:2379"]
    origins = Origins(hosts=["*", "named.example"], own_urls=own_urls)
    assert status(origins, host, origin=f"http://{host.lower()}") == 200
    assert status(origins, host, path="/overview") == 200
    assert origins.headers(f"http://{host.lower()}") == {}, "the same origin needs no CORS"
    for other in (f"http://{host.lower()}0", "http://localhost:8080", f"ftp://{host.lower()}", host.lower()):
        assert status(origins, host, origin=other) == 403


def test_a_page_without_tls_may_not_write_over_tls():
    """Anyone on the network can forge such a page."""
    origins = Origins(own_urls=["https://db.example"])
    assert status(origins, "db.example", origin="https://db.example", is_secure=True) == 200
    assert status(origins, "db.example", origin="http://db.example", is_secure=True) == 403
    assert status(origins, "db.example", origin="https://db.example") == 200, "a proxy may end TLS"


def test_a_client_certificate_is_ignored_for_cross_origin_requests():
    """A browser shows it for each page, so another one could act as the user."""

    class Transport(asyncio.BaseTransport):
        def get_extra_info(self, name, default=None):
            return {"peercert": "that of ann"}.get(name, default)

    origins = Origins([PAGE])
    for headers in ({}, {"origin": "https://db.example"}):
        assert origins.certificate(headers, Transport()) == "that of ann"
    assert origins.certificate({"origin": PAGE}, Transport()) is None
