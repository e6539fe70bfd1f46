"""A server without a leader sends the writes of etcd's Go clients to other servers."""

import asyncio

import pytest

from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.server.etcd.service_calls import TRY_ANOTHER_S
from tests.stage import settle, simulated

pytestmark = simulated

GO = (("client-api-version", "3.5"),)
RETRY = StatusCode.UNAVAILABLE, "there is no connection available"
"""The Go client compares the whole message."""
PUT = "KV/Put key: 'k'"
WRITES = (
    PUT,
    "KV/DeleteRange key: 'k'",
    "KV/Txn success { request_put { key: 'k' } }",
    "KV/Txn success { request_range { key: 'k' } }",
    "KV/Compact revision: 1",
    "Auth/Authenticate name: 'root'",
)


@pytest.fixture
async def starting(stage):
    await stage.set_leader(False)
    stage.loop.replica.reads.has_caught_up = False
    return stage


@pytest.mark.parametrize("metadata", [GO, (*GO, ("hasleader", "true"))])
async def test_a_write_is_refused_and_never_executed(starting, metadata):
    for line in WRITES:
        assert await starting.refused(line, metadata=metadata) == RETRY, line
    await starting.set_leader(True)
    assert not (await starting.call("KV/Range key: 'k'")).kvs


async def test_a_write_succeeds_if_a_leader_appears_in_time(starting):
    put = asyncio.create_task(starting.call(PUT, metadata=GO))
    await asyncio.sleep(TRY_ANOTHER_S / 2)
    await starting.set_leader(True)
    assert (await put).header.revision == 2


async def test_other_calls_and_other_clients_report_the_missing_leader(starting):
    for line, metadata in (PUT, ()), ("KV/Range key: 'k'", GO), ("Lease/LeaseGrant TTL: 5", GO):
        assert "no leader" in (await starting.refused(line, metadata=metadata))[1]


async def seconds_until_redirected(stage, line):
    loop = asyncio.get_running_loop()
    began = loop.time()
    assert await stage.refused(line, metadata=GO) == RETRY, line
    return loop.time() - began


async def test_a_running_server_redirects_writes_only_after_three_election_timeouts(stage):
    await stage.set_leader(False)
    await asyncio.sleep(0.5)
    assert await seconds_until_redirected(stage, PUT) == pytest.approx(1.0, abs=0.1)
    for line in WRITES:
        assert await seconds_until_redirected(stage, line) == pytest.approx(TRY_ANOTHER_S, abs=0.1)
    assert "no leader" in (await stage.refused(PUT, metadata=(*GO, ("hasleader", "true"))))[1]
    await stage.set_leader(True)
    assert not (await stage.call("KV/Range key: 'k'")).kvs


async def test_a_write_waits_through_an_ordinary_election(stage):
    await asyncio.sleep(10)
    await stage.set_leader(False)
    put = asyncio.create_task(stage.call(PUT, metadata=GO))
    await asyncio.sleep(1.2)
    await stage.set_leader(True)
    assert (await put).header.revision == 2


async def test_a_submitted_write_never_gets_that_error(stage):
    stage.hold()
    stage.loop.replica.reads.has_caught_up = False
    put = asyncio.create_task(stage.refused(PUT, metadata=GO))
    await settle()
    await stage.set_leader(False)
    assert "timed out" in (await put)[1]
