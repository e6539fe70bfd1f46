"""A view sees only its own keys, without their prefix."""

import pytest

from paxos_rsm import Compare, GetResult, InvalidArgument, Op, RangeResult, TxnResult
from paxos_rsm.client.kv.namespace import Namespace
from paxos_rsm.v1 import kv_pb2 as pb
from tests.stage import simulated

pytestmark = simulated


async def names(kv):
    """Returns all keys that a client or a namespace sees."""
    return [each.key for each in await kv.range()]


async def test_the_prefix_is_added_to_requests_and_removed_from_results(kv):
    view = kv.namespace("app/")
    await kv.put("app", "outside")
    await kv.put("app/", "nobody's")
    await kv.put("app0", "outside")

    await view.put("a", "1")
    replaced = await view.put("a", "2", prev_kv=True)
    assert (replaced.prev.key, replaced.prev.value) == (b"a", b"1")
    assert (await view.get("a")).key == b"a"
    assert (await kv.get("app/a")).value == b"2"

    # Ranges stay within the namespace. A zero byte as the end means no upper bound.
    await view.put("b", "3")
    await view.put("c", "4")
    assert await names(view) == [b"a", b"b", b"c"]
    assert [each.key for each in await view.range(prefix="")] == [b"a", b"b", b"c"]
    assert [each.key for each in await view.range("b", b"\0")] == [b"b", b"c"]
    assert [each.key for each in await view.range("a", "c")] == [b"a", b"b"]
    assert [each.key for each in await view.range(prefix="b")] == [b"b"]

    # So do deletions.
    gone = await view.delete("b", end=b"\0", prev_kv=True)
    assert [each.key for each in gone.prev_kvs] == [b"b", b"c"]
    assert await view.delete(all=True) == 1
    assert await names(kv) == [b"app", b"app/", b"app0"]


async def test_prefixes_may_end_with_0xff_and_namespaces_may_nest(kv):
    view, edge = kv.namespace(b"a\xff"), kv.namespace(b"\xff")
    await kv.put("b", "outside")
    await view.put(b"\xff", "1")
    assert await names(view) == [b"\xff"]
    await edge.put("k", "2")
    assert await names(edge) == [b"k"]

    inner = kv.namespace("a/").namespace("b/")
    await inner.put("k", "v")
    assert await names(kv.namespace("a/")) == [b"b/k"]
    assert await inner.compare_and_swap("k", "v", "w")
    assert not await inner.compare_and_swap("k", None, "w")
    assert await inner.compare_and_swap("new", None, "w")


async def test_the_prefix_applies_in_nested_transactions(kv):
    view = kv.namespace("app/")
    await kv.put("k", "not this one")
    await view.put("k", "1")
    done = await view.txn(
        [Compare.value("k", "==", "1"), Compare.exists("k")],
        [
            Op.get("k"),
            Op.txn([Compare.missing("x")], [Op.put("x", "2"), Op.range(prefix="")], []),
            Op.delete("k", prev_kv=True),
        ],
    )

    got, inner, gone = done.responses
    assert isinstance(got, GetResult)
    assert (got.key, got.value) == (b"k", b"1")
    assert isinstance(inner, TxnResult)
    assert inner
    found = inner.responses[1]
    assert isinstance(found, RangeResult)
    assert [each.key for each in found] == [b"k", b"x"]
    assert gone == 1
    assert await names(kv) == [b"app/x", b"k"]
    assert await view.txn([Compare.value("x", "==", "2").for_prefix()], [Op.get("x")])


async def test_time_to_live_lists_only_the_keys_within_the_namespace(kv):
    view = kv.namespace("app/")
    lease = await kv.grant(60)
    await kv.put("outside", "", lease=lease)
    await kv.put("app/", "", lease=lease)
    await view.put("inside", "", lease=lease)
    assert (await view.time_to_live(lease, keys=True)).keys == (b"inside",)
    assert (await kv.time_to_live(lease, keys=True)).keys == (b"app/", b"app/inside", b"outside")


async def test_an_empty_key_or_prefix_is_refused(kv, subtests):
    view = kv.namespace("app/")
    for call in (view.put, view.get, view.range, view.delete):
        with subtests.test(call.__name__), pytest.raises(InvalidArgument, match="key is not provided"):
            await call("")
    with pytest.raises(InvalidArgument, match="has a prefix"):
        view.namespace("")


async def test_a_view_does_not_close_the_client(kv, server):
    async with kv.namespace("app/") as view:
        await view.put("k", "v")
    assert (await kv.get("app/k")).value == b"v"
    assert view.endpoints == kv.endpoints
    assert server.streams == 1


def test_adding_the_prefix_does_not_modify_the_callers_transaction():
    original = pb.TxnRequest(success=[pb.RequestOp(request_put=pb.PutRequest(key=b"k"))])
    assert Namespace(b"p").txn(original).success[0].request_put.key == b"pk"
    assert original.success[0].request_put.key == b"k"
