"""A starting server without a leader sends the writes of etcd's Go clients to other servers."""

import asyncio

import pytest

from paxos_rsm.etcd.service_calls import TRY_ANOTHER_S
from paxos_rsm.wire.codes import StatusCode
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


async def test_other_calls_other_clients_and_servers_that_had_caught_up_report_the_missing_leader(starting):
    for line, metadata in (PUT, ()), ("KV/Range key: 'k'", GO), ("Lease/LeaseGrant TTL: 5", GO):
        assert "no leader" in (await starting.refused(line, metadata=metadata))[1]
    starting.loop.replica.reads.has_caught_up = True
    assert "no leader" in (await starting.refused(PUT, metadata=GO))[1]


async def test_a_submitted_write_never_gets_that_error(stage):
    stage.hold()
    stage.loop.replica.reads.has_caught_up = False
    put = asyncio.create_task(stage.refused(PUT, metadata=GO))
    await settle()
    await stage.set_leader(False)
    assert "timed out" in (await put)[1]
