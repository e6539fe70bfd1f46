"""Clients with TLS: they work, and say at once why they cannot."""

import asyncio

import pytest

from paxos_rsm import AsyncClient, Client, InvalidArgument, Tls, Unavailable
from paxos_rsm.net.tls.certificates import issue
from tests.support.certificates import EXPIRED_DAYS, HOSTS
from tests.unit.client.calls import LONG_S


@pytest.mark.slow
async def test_all_kinds_of_calls_work_over_tls(start_server, authority):
    """The session, watches, unary calls, and the same from a thread."""
    server = await start_server(tls=authority.server(ca_file=authority.file))
    async with AsyncClient(server.endpoint, timeout_s=LONG_S, tls=authority.client()) as kv:
        assert kv.endpoints == (f"https://{server.endpoint}",)
        async with kv.watch("k") as watch:
            await kv.put("k", "v")
            async for event in watch:
                assert event.value == b"v"
                break
        assert await kv.leases() == []
        (row,) = await kv.status()
        assert row.endpoint == kv.endpoints[0]

    def in_a_thread():
        with Client(f"https://{server.endpoint}", timeout_s=LONG_S, tls=authority.client()) as kv:
            return kv.get("k").value

    assert await asyncio.to_thread(in_a_thread) == b"v"


MISMATCHES = {
    "no trusted CA has signed its certificate": ({}, {"ca_file": ""}),
    "valid for 127.0.0.1; connect to a name that it has": ({"name": "db1", "hosts": ("db1",)}, {}),
    "its certificate has expired": ({"name": "late", "days": EXPIRED_DAYS}, {}),
    "it accepts only clients with a certificate": ({"ca_file": True}, {}),
    "it does not speak TLS; connect with http://": (None, {}),
    "it speaks TLS; connect with https://": ({}, None),
}


@pytest.mark.slow
async def test_a_tls_mismatch_is_reported_at_once_with_its_reason(start_server, authority, subtests):
    """The client does not wait for its time-out, because another attempt would fail, too."""
    for reason in MISMATCHES:
        with subtests.test(reason):
            await mismatch(start_server, authority, reason)


async def mismatch(start_server, authority, reason):
    """Sets up the server and client of ``MISMATCHES[reason]``. Checks that each kind of call reports the reason."""
    server_options, client_options = MISMATCHES[reason]
    if server_options is not None:
        more = {"ca_file": authority.file} if server_options.get("ca_file") else {}
        server_options = authority.server(**(server_options | more))
    server = await start_server(tls=server_options)
    tls = None if client_options is None else Tls(**({"ca_file": authority.file} | client_options))
    async with AsyncClient(server.endpoint, timeout_s=1000, tls=tls) as kv:
        for call in (kv.put("k", "v"), kv.get("k"), kv.leases()):
            with pytest.raises(InvalidArgument, match=f"no server can be used: .*{reason}"):
                await call
        with pytest.raises(InvalidArgument, match=reason):
            async with kv.watch("k") as watch:
                await anext(aiter(watch))
        with pytest.raises(InvalidArgument, match=reason):
            await kv.lock("k").acquire()
        with pytest.raises(InvalidArgument, match=reason):
            await kv.move_leader()
        (row,) = await kv.status()
        assert reason in row.error


@pytest.mark.slow
async def test_a_server_with_an_expired_certificate_is_skipped(start_server, authority):
    bad = await start_server(tls=authority.server("late", days=EXPIRED_DAYS))
    good = await start_server(tls=authority.server())
    endpoints, tls = [bad.endpoint, good.endpoint], Tls(ca_file=authority.file)
    async with AsyncClient(endpoints, timeout_s=LONG_S, tls=tls) as kv:
        kv._session.ring._order.sort(key=lambda each: good.endpoint in each)
        await kv.put("k", "v")

    # The good server may come back, so the error is Unavailable.
    await good.stop()
    async with AsyncClient(endpoints, timeout_s=0.3, tls=tls) as kv:
        with pytest.raises(Unavailable, match="has expired"):
            await kv.put("k", "v")


@pytest.mark.slow
async def test_a_client_that_has_worked_waits_for_a_new_certificate(start_server, authority):
    """A watch or a lock may be days old when a certificate ends."""
    tls = authority.server("renewed")
    server = await start_server(tls=tls)
    client = AsyncClient(server.endpoint, timeout_s=LONG_S, tls=Tls(ca_file=authority.file))
    async with client as kv, kv.watch("k") as watch:
        await kv.put("k", "1")
        assert (await anext(aiter(watch))).value == b"1"

        # The server restarts with an expired certificate.
        await server.stop()
        issue(authority.directory, "renewed", HOSTS, EXPIRED_DAYS)
        await server.start(tls.for_server())
        reason = ""
        # On a busy machine, the first attempts may find the server stopped.
        while "has expired" not in reason:
            with pytest.raises(Unavailable) as caught:
                await kv.put("k", "2", timeout_s=0.3)
            reason = str(caught.value)

        # After a renewal, the client and its watch continue.
        issue(authority.directory, "renewed", HOSTS, 2)
        await kv.put("k", "3")
        assert (await anext(aiter(watch))).value == b"3"
