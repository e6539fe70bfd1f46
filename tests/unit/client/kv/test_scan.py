"""Ranges of any size, page by page, at one revision."""

import asyncio

import pytest

from paxos_rsm import Compacted, DeadlineExceeded, InvalidArgument
from paxos_rsm.client.kv.namespace import ROOT
from paxos_rsm.client.kv.scan import FIRST_LIMIT, AsyncScan
from paxos_rsm.client.transport.reads import Answer
from paxos_rsm.v1 import kv_pb2 as pb
from tests.stage import simulated

pytestmark = simulated


def limits(server):
    """Returns the limit and the revision of each range request that the server has received."""
    asked = [pb.KvCommand.FromString(request).range for read in server.reads for request in read.requests]
    return [(request.limit, request.revision) for request in asked]


async def test_a_scan_returns_each_key_once_and_ignores_concurrent_writes(kv, server):
    await asyncio.gather(*(kv.put(f"k{n:03}", str(n)) for n in range(300)))
    seen = []
    scan = kv.scan(prefix="k")
    assert scan.revision == 0
    async for each in scan:
        seen.append(each.key)
        if len(seen) == 20:
            await kv.delete("k250")
            await kv.put("k2505", "new")
    assert seen == [b"k%03d" % n for n in range(300)]
    assert scan.revision == 301
    assert limits(server) == [(16, 0), (128, 301), (1000, 301)]  # pages grow; the first fixes the revision


async def test_a_scan_honours_order_keys_only_page_size_and_revision(kv, server):
    await asyncio.gather(*(kv.put(f"k{n:02}", "value") for n in range(30)))
    found = [each async for each in kv.scan("k05", "k25", descending=True, keys_only=True, page=7)]
    assert [each.key for each in found] == [b"k%02d" % n for n in reversed(range(5, 25))]
    assert {each.value for each in found} == {b""}
    assert [limit for limit, _ in limits(server)] == [7, 7, 7]

    assert [each.key async for each in kv.scan("k07")] == [b"k07"]
    assert [each async for each in kv.scan("nothing")] == []
    assert [each.key async for each in kv.scan(revision=3)] == [b"k00", b"k01"]


@pytest.mark.slow
async def test_large_values_make_small_pages(kv, server):
    await asyncio.gather(*(kv.put(f"k{n:02}", b"x" * 60_000) for n in range(40)))
    assert len([each async for each in kv.scan(prefix="k")]) == 40
    assert [limit for limit, _ in limits(server)] == [16, 8, 8, 8]  # eight such values fit a page of 512 KiB


async def test_only_the_first_page_of_a_serializable_scan_is_serializable(kv, server):
    """Later pages need the revision of the first, which another server may not have reached."""
    await asyncio.gather(*(kv.put(f"k{n:02}", "x") for n in range(20)))
    assert len([each async for each in kv.scan(serializable=True)]) == 20
    assert [read.serializable for read in server.reads] == [True, False]


async def test_a_scan_fails_if_its_revision_is_compacted_between_pages(kv):
    await asyncio.gather(*(kv.put(f"k{n:02}", "x") for n in range(40)))
    pages = kv.scan(prefix="k")
    assert len(await pages.next_page()) == FIRST_LIMIT
    await kv.put("k", "y")
    await kv.compact(42)  # the scan reads at revision 41
    with pytest.raises(Compacted, match="has been compacted"):
        await pages.next_page()


async def test_a_scan_stays_within_its_namespace(kv):
    view = kv.namespace("app/")
    await asyncio.gather(*(view.put(f"k{n:02}", "x") for n in range(40)))
    await kv.put("app", "outside")
    await kv.put("app0", "outside")
    assert [each.key async for each in view.scan()] == [b"k%02d" % n for n in range(40)]
    assert [each.key async for each in view.scan("k10", b"\0", descending=True)] == [
        b"k%02d" % n for n in reversed(range(10, 40))
    ]


async def test_an_invalid_page_size_is_refused(kv, subtests):
    for wrong in (0, -1, "7", True):
        with subtests.test(page=wrong), pytest.raises(InvalidArgument, match="page="):
            kv.scan(page=wrong)


@pytest.mark.slow
@pytest.mark.parametrize(("small", "descending"), [(16, False), (100, True), (400, False)])
async def test_large_values_may_follow_small_ones_on_a_slow_link(stage, small, descending):
    keys = sorted((b"%04d" % n for n in range(small + 128)), reverse=descending)
    for index, key in enumerate(keys):
        stage.put(key, bytes(60_000 * (index >= small)))
    asyncio.get_running_loop().network.slow_links[stage.host] = 1e6
    async with stage.client(timeout_s=1) as kv:
        scan = kv.scan(descending=descending)
        first = await scan.next_page()
        await kv.delete(keys[-1])
        assert [each.key for each in first] + [each.key async for each in scan] == keys


@pytest.mark.slow
async def test_large_values_may_fill_the_first_page_on_a_slow_link(stage):
    keys = [b"%02d" % n for n in range(FIRST_LIMIT)]
    for key in keys:
        stage.put(key, bytes(100_000))
    asyncio.get_running_loop().network.slow_links[stage.host] = 1e6
    async with stage.client(timeout_s=1) as kv:
        with pytest.raises(DeadlineExceeded):
            await kv.range(prefix="")
    async with stage.client(timeout_s=1) as kv:
        assert [each.key async for each in kv.scan()] == keys


async def test_a_late_page_is_retried_only_once():
    asked = []

    async def query(data, _serializable):
        request = pb.KvCommand.FromString(data).range
        asked.append((request.limit, request.revision))
        if len(asked) != 2:
            raise DeadlineExceeded("late")
        page = pb.RangeResponse(header={"revision": 7}, kvs=[{"key": b"a"}], more=True)
        return Answer(pb.KvResult(range=page).SerializeToString(), 0, 0)

    scan = AsyncScan(query, pb.RangeRequest(key=b"a", range_end=b"z"), 100, ROOT)
    with pytest.raises(DeadlineExceeded):
        await scan.next_page()  # no data is arriving, so the first page is not retried
    await scan.next_page()
    with pytest.raises(DeadlineExceeded):
        await scan.next_page()
    assert asked == [(16, 0), (16, 0), (100, 7), (1, 7)]
