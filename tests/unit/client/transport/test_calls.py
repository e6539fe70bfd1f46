"""Unary calls, which any server may answer."""

import asyncio
import math

import pytest

from paxos_rsm import AsyncClient
from paxos_rsm.client.transport.calls import ATTEMPT_S, OPEN_MAX, Calls
from paxos_rsm.errors import ClientError, InvalidArgument, Unavailable
from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.net.builtin.rpc_stream import prefixed
from paxos_rsm.v1 import lease_pb2 as pb
from tests.stage import simulated, until
from tests.unit.client.calls import LONG_S

METHOD = "/paxos_rsm.v1.Lease/LeaseLeases"


def calls(*servers):
    """Returns a Calls object that tries the servers in this order."""
    made = Calls([server.endpoint for server in servers])
    made.ring._order = [server.endpoint for server in servers]
    return made


async def ask(client, method=METHOD, timeout_s=LONG_S):
    """Sends a request to list the leases, and returns the response."""
    return await client.ask(method, pb.LeaseLeasesRequest(), pb.LeaseLeasesResponse, timeout_s)


@simulated
async def test_a_call_fails_over_from_a_server_that_is_down(start_server):
    one, two = await start_server(), await start_server()
    await one.stop()
    asked = calls(one, two)
    assert (await ask(asked, timeout_s=math.inf)).header.revision == 1
    assert asked.ring.current == two.endpoint, "later calls begin with the server that answered"


@simulated
async def test_a_call_fails_over_from_a_silent_server_or_times_out(start_server, monkeypatch):
    one, two = await start_server(), await start_server()
    one.says("LeaseLeases", None)  # never answers
    monkeypatch.setattr("paxos_rsm.client.transport.calls.ATTEMPT_S", 0.1)
    await ask(calls(one, two))
    with pytest.raises(
        Unavailable, match=r"no server answered within 0\.3 s; the last one tried: .*DEADLINE"
    ):
        await ask(calls(one), timeout_s=0.3)


@simulated
async def test_slow_servers_get_more_time_in_each_round(start_server):
    """Attempts begin after 0, 1, 2, 4 and 6 s. The late response to the first one counts."""
    open_calls = []

    def answer(call):
        open_calls.append(sum(not each.is_over for server in servers for each in server.calls))
        if not call.is_over:
            call.answer(pb.LeaseLeasesResponse(leases=[{"ID": 7}]).SerializeToString())

    servers = await start_server(), await start_server()
    for server in servers:
        server.says("LeaseLeases", None)
        server.admit = lambda call: asyncio.get_running_loop().call_later(8 * ATTEMPT_S, answer, call)
    async with AsyncClient([server.endpoint for server in servers], timeout_s=20 * ATTEMPT_S) as kv:
        assert await kv.leases() == [7]
    assert (sum(len(server.calls) for server in servers), open_calls) == (5, [OPEN_MAX])


@simulated
async def test_server_errors_and_undecodable_responses_are_raised(server):
    with pytest.raises(InvalidArgument, match=r"does not offer /paxos_rsm\.v1\.Lease/Nothing"):
        await ask(calls(server), "/paxos_rsm.v1.Lease/Nothing")
    server.says("LeaseLeases", (StatusCode.INTERNAL, "a bug"))
    with pytest.raises(ClientError, match="a bug"):
        await ask(calls(server))
    server.says("LeaseLeases", b"\xff" * 3)
    with pytest.raises(ClientError, match="not a valid LeaseLeasesResponse"):
        await ask(calls(server))


@simulated
async def test_close_fails_pending_and_later_calls(server):
    server.says("LeaseLeases", None)  # never answers
    asked = calls(server)
    task = asyncio.create_task(ask(asked))
    await until(lambda: server.calls)
    await asked.close()
    with pytest.raises(Unavailable, match="closed"):
        await task
    with pytest.raises(Unavailable, match="closed"):
        await ask(asked)


@simulated
async def test_a_response_that_keeps_arriving_is_not_requested_again(start_server):
    one, two = await start_server(), await start_server()
    one.says("LeaseLeases", None)
    task = asyncio.create_task(ask(calls(one, two)))
    await until(lambda: one.calls)
    leases = pb.LeaseLeasesResponse(leases=[{"ID": 7}])
    one.calls[0].send_first_head()
    for byte in prefixed(leases.SerializeToString()):
        await asyncio.sleep(ATTEMPT_S / 2)
        one.calls[0].send_data(bytes([byte]))
    assert await task == leases
    assert not two.calls


@simulated
async def test_the_next_call_goes_to_the_server_that_answered_late(start_server):
    late, silent = await start_server(), await start_server()
    for server in (late, silent):
        server.says("LeaseLeases", None)
    asked = calls(late, silent)
    task = asyncio.create_task(ask(asked))
    await until(lambda: silent.calls)
    late.calls[0].answer(b"")
    await task
    assert asked.ring.current == late.endpoint
