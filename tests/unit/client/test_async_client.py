"""The public methods, with a store that follows etcd's rules of revisions."""

import asyncio
import inspect
import math
import pickle

import pytest

import paxos_rsm.client
from paxos_rsm import (
    AsyncClient,
    Client,
    Compare,
    GetResult,
    InvalidArgument,
    KeyValue,
    Op,
    OutOfRange,
    PutResult,
)
from paxos_rsm.client.async_client import IN_FLIGHT_MAX
from paxos_rsm.client.blocking import ObjectLease
from paxos_rsm.client.remote_object import EventWatch, Object
from paxos_rsm.errors import ClientError
from tests.stage import simulated
from tests.unit.client.calls import Journal

pytestmark = simulated


@pytest.mark.parametrize("make_machine", [Journal])
async def test_submit_and_query_reach_another_state_machine(kv):
    # A Journal numbers its commands, and answers a query with their count.
    assert await kv.submit(b"raw:x") == b"1 raw:x"
    assert await kv.query(b"raw:") == b"1"
    assert await kv.query(b"raw:", serializable=True) == b"1"


@pytest.mark.parametrize("make_machine", [Journal])
async def test_another_state_machine_takes_only_bytes_and_has_no_keys(kv):
    with pytest.raises(InvalidArgument, match="bytes, not str"):
        await kv.submit("raw:x")
    with pytest.raises(ClientError, match="another state machine"):
        await kv.put("k", "v")


async def test_the_timeout_of_a_call_overrides_that_of_the_client(server):
    loop = asyncio.get_running_loop()
    server.hold()  # the server answers nothing until server.release()
    async with AsyncClient(server.endpoint, timeout_s=0.1) as kv:
        patient_put = asyncio.create_task(kv.put("k", "v", timeout_s=30))
        began = loop.time()

        with pytest.raises(ClientError):
            await kv.get("k")

        assert loop.time() - began < 20
        assert not patient_put.done()
        server.release()
        assert (await patient_put).revision == 2


@pytest.mark.parametrize("timeout_s", [0, -1, math.nan, "5"])
async def test_a_call_rejects_an_invalid_timeout(kv, timeout_s):
    with pytest.raises(InvalidArgument, match="timeout_s="):
        await kv.get("k", timeout_s=timeout_s)


@pytest.mark.parametrize("wait_s", [-1, math.nan, "5"])
async def test_a_query_rejects_an_invalid_wait(kv, wait_s):
    with pytest.raises(InvalidArgument, match=r"wait_s=.* is not a time of 0 to 60 seconds"):
        await kv.query(b"", wait_s=wait_s)


@pytest.mark.parametrize(
    "invalid",
    [
        *({"timeout_s": timeout_s} for timeout_s in (0, -1, math.nan, "5")),
        *({"endpoints": endpoints} for endpoints in ("", [], "no where")),
        {"endpoints": "https://a:1", "tls": "ca.crt"},
        *({"in_flight_max": count} for count in (0, IN_FLIGHT_MAX + 1)),
        *({"cluster_id": number} for number in (-1, 2**64)),
        *({"session_timeout_s": timeout_s} for timeout_s in (0, -1.0, 2.0**32)),
        {"refresh_endpoints_s": -1},
    ],
    ids=str,
)
def test_the_constructor_rejects_an_invalid_argument(invalid):
    arguments = {"endpoints": "a:1"} | invalid
    with pytest.raises(InvalidArgument):
        AsyncClient(**arguments)


async def test_the_session_timeout_is_sent_to_the_server(server):
    async with AsyncClient(server.endpoint, session_timeout_s=12.5) as kv:
        await kv.put("k", "v")
    assert server.opens[0].session_timeout_ms == 12_500


# ---- the key-value store --------------------------------------------------------------------------------


async def test_get_returns_what_put_wrote(kv, cluster):
    written = await kv.put("k", "grüße")
    found = await kv.get("k")

    assert written == PutResult(revision=2)  # an empty store is at revision 1
    assert (found.key, found.value) == (b"k", "grüße".encode())
    assert (found.version, found.create_revision, found.mod_revision, found.revision) == (1, 2, 2, 2)
    assert found.applied_slot == cluster._replica.state.applied_slot


async def test_put_returns_the_previous_version_on_request(kv):
    await kv.put("k", "grüße")

    replaced = await kv.put(b"k", b"\xff", prev_kv=True)
    created = await kv.put("other", "", prev_kv=True)

    previous = KeyValue(b"k", "grüße".encode(), version=1, create_revision=2, mod_revision=2)
    assert replaced == PutResult(revision=3, prev=previous)
    assert created == PutResult(revision=4, prev=None)


async def test_a_key_with_an_empty_value_exists(kv):
    await kv.put("k", "")

    found = await kv.get("k")

    assert found
    assert found.value == b""


async def test_a_missing_key_gives_a_false_result_with_the_state_of_the_server(kv, server, cluster):
    await kv.put("k", "v")
    server.edit = lambda response: setattr(response.read_results, "leader_age_ms", 3)

    missing = await kv.get("nothing")

    slot = cluster._replica.state.applied_slot
    assert not missing
    assert missing == GetResult(b"nothing", None, 0, 0, 0, revision=2, applied_slot=slot, leader_age_ms=3)


async def test_reads_are_serializable_only_on_request_and_report_their_staleness(kv, server, cluster):
    await kv.put("k", "v")
    server.edit = lambda response: setattr(response.read_results, "leader_age_ms", 3)

    await kv.get("k")
    await kv.get("k", serializable=True)
    stale = await kv.range(prefix="k", serializable=True)

    assert [read.serializable for read in server.reads] == [False, True, True]
    assert stale.applied_slot == cluster._replica.state.applied_slot
    assert stale.leader_age_ms == 3


async def test_range_selects_a_prefix_an_interval_one_key_or_all_keys(kv):
    for name in ("a1", "a2", "a3", "b1"):
        await kv.put(name, name.upper())

    assert [each.key for each in await kv.range(prefix="a")] == [b"a1", b"a2", b"a3"]
    assert [each.key for each in await kv.range("a2", "b1")] == [b"a2", b"a3"]
    assert [each.value for each in await kv.range("a2")] == [b"A2"]
    assert len(await kv.range()) == 4
    assert len(await kv.range("a2", b"\0")) == 3  # no upper bound


async def test_a_limited_range_returns_the_first_keys_and_counts_all(kv):
    for name in ("a1", "a2", "a3", "b1"):
        await kv.put(name, name.upper())

    first_two = await kv.range(prefix="a", limit=2)
    last = await kv.range(prefix="a", limit=1, descending=True)

    assert (len(first_two), first_two.count, first_two.more, first_two.revision) == (2, 3, True, 5)
    assert [each.key for each in last] == [b"a3"]


async def test_range_can_leave_out_the_values_or_the_keys(kv):
    for name in ("a1", "a2", "a3", "b1"):
        await kv.put(name, name.upper())

    without_values = await kv.range(prefix="a", keys_only=True)
    counted = await kv.range(prefix="a", count_only=True)

    assert [each.value for each in without_values] == [b""] * 3
    assert (counted.count, len(counted)) == (3, 0)
    assert not counted.kvs


async def test_a_transaction_that_only_reads_does_not_go_through_the_log(kv, server):
    assert not await kv.txn([Compare.exists("k")], [], [Op.range(prefix="k")])
    assert server.frames == []  # the server has received no command


async def test_a_future_revision_cannot_be_read(kv):
    await kv.put("k", "v")

    with pytest.raises(OutOfRange, match=r"^etcdserver: mvcc: required revision is a future revision$"):
        await kv.get("k", revision=99)


async def test_a_revision_cannot_be_compacted_twice(kv):
    await kv.put("k", "v")
    await kv.compact(2)

    with pytest.raises(OutOfRange, match=r"^etcdserver: mvcc: required revision has been compacted$"):
        await kv.compact(2)


async def test_delete_returns_the_number_of_deleted_keys(kv):
    for name in ("a1", "b1", "b2"):
        await kv.put(name, name.upper())

    assert await kv.delete("a1") == 1
    assert await kv.delete("a1") == 0
    assert await kv.delete("b1", end="b2") == 1  # the end is exclusive


@pytest.mark.slow
async def test_delete_returns_the_deleted_keys_on_request(kv):
    for name in ("a2", "a3", "b1"):  # revisions 2 to 4
        await kv.put(name, name.upper())

    result = await kv.delete(prefix="a", prev_kv=True)

    assert result == result.deleted == 2
    assert result.revision == 5
    assert [(each.key, each.value) for each in result.prev_kvs] == [(b"a2", b"A2"), (b"a3", b"A3")]


async def test_deleting_all_keys_needs_an_explicit_argument(kv):
    await kv.put("k", "v")

    with pytest.raises(InvalidArgument, match="all=True"):
        await kv.delete()
    assert await kv.delete(all=True) == 1


@pytest.mark.parametrize("kind", [AsyncClient, Client])
def test_pickling_a_client_explains_what_to_do(kind):
    with pytest.raises(
        TypeError, match=f"a {kind.__name__} has connections.* create one in the other process"
    ):
        pickle.dumps(kind("127.0.0.1:1"))


def test_a_call_outside_asyncio_explains_what_to_do():
    call = AsyncClient("127.0.0.1:1").get("k")

    with pytest.raises(RuntimeError, match=r"only in a coroutine of asyncio.*trio\.to_thread"):
        call.send(None)  # as another library's event loop would


def test_every_public_member_of_the_blocking_classes_has_a_docstring():
    exported = paxos_rsm.client.__all__
    blocking_classes = [getattr(paxos_rsm.client, name) for name in exported if f"Async{name}" in exported]

    docstrings = {
        f"{cls.__name__}.{name}": inspect.getdoc(member)
        for cls in (*blocking_classes, Object, EventWatch, ObjectLease)
        for name, member in [("", cls), *inspect.getmembers(cls)]
        if not name.startswith("_")
    }

    assert docstrings["Lock.held"] == inspect.getdoc(paxos_rsm.AsyncLock.held)
    assert [name for name, text in docstrings.items() if not text or text.startswith("See ")] == []


def test_the_docstrings_of_blocking_methods_have_examples_without_await():
    assert "Writes a key." in Client.put.__doc__
    assert ' kv.put("greeting", "hello")' in Client.put.__doc__
    assert "await" not in Client.put.__doc__
    assert "    with kv.lock(" in Client.lock.__doc__
    assert "guard" not in Client.lock.__doc__ + Object.lease.__doc__
