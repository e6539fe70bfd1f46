"""Live views: following, writing, waiting, outages and closing."""

import asyncio
import gc
import math
from dataclasses import dataclass, field
from functools import partial

import pytest

from paxos_rsm import AsyncClient, DeadlineExceeded, InvalidArgument, Op, Unavailable, UnknownOutcome
from tests.stage import settle, simulated, until

pytestmark = simulated


@dataclass
class Flag:
    enabled: bool
    users: list[str] = field(default_factory=list)


@pytest.fixture
async def other(start_server):
    """A client whose server can fail separately."""
    async with AsyncClient((await start_server()).endpoint) as client:
        yield client


def delay_events(kv, delay_s):
    """Delays each message of the client's watch stream by ``delay_s``."""
    stream = kv._core.watches
    stream._take = partial(asyncio.get_running_loop().call_later, delay_s, stream._take)


async def test_a_view_reads_its_prefix_locally_and_shows_its_own_writes_at_once(kv, server):
    await kv.txn([], [Op.put(f"app/f/{number:02}", "x") for number in range(40)] + [Op.put("app/g", "x")])
    view = await kv.namespace("app/").view("f/")
    sent = len(server.received)
    assert (len(view), view["07"], view.get("g")) == (40, b"x", None)
    assert len(server.received) == sent

    await view.put("0", "new")
    assert (view["0"], next(iter(view)), (await kv.get("app/f/0")).value) == (b"new", "0", b"new")
    assert await view.delete("0") is True
    assert "0" not in view


@pytest.mark.parametrize("namespace", ["", "app/"])
async def test_keys_that_are_not_text_can_be_read_written_and_deleted(kv, namespace):
    kv = kv.namespace(namespace) if namespace else kv
    await kv.put(b"\xff\xfe", "1")
    view = await kv.view("")
    (key,) = view
    await view.put(key, "2")
    assert (await kv.get(b"\xff\xfe")).value == view[key] == b"2"
    await view.delete(b"\xff\xfe")
    assert view == {}


async def test_a_transaction_appears_whole_and_a_snapshot_never_changes(start_cluster, start_server):
    """The transaction of 40 KB arrives in fragments of 4 KiB."""
    server = await start_server(await start_cluster(watch_fragment_bytes=4096))
    async with AsyncClient(server.endpoint) as kv, await kv.view("f/") as view:
        empty = view.snapshot()
        waiting = asyncio.create_task(view.wait())
        written = await kv.txn([], [Op.put(f"f/{number}", "x" * 400) for number in range(100)])
        change = await waiting
        assert (len(change.keys), len(change.after), change.after.revision) == (100, 100, written.revision)
        assert empty == change.before == {}


async def test_deleting_a_key_that_another_client_has_just_deleted_waits_for_the_view(kv, other):
    await kv.put("f/k", "v")
    view = await kv.view("f/")
    await settle()
    delay_events(kv, 0.5)
    await other.delete("f/k")
    assert await view.delete("k") is False
    assert view == {}


async def test_a_write_that_the_view_does_not_show_in_time_raises_unknown_outcome(kv):
    view = await kv.view("f/")
    await settle()
    delay_events(kv, 2)
    with pytest.raises(UnknownOutcome, match="was made"):
        await view.put("k", "v", timeout_s=1)


@pytest.mark.slow
@pytest.mark.parametrize("is_compacted", [False, True])
async def test_a_view_keeps_its_values_in_an_outage_reports_their_age_and_catches_up(
    kv, server, other, is_compacted
):
    await kv.txn([], [Op.put("f/gone", "1"), Op.put("f/same", "1"), Op.put("f/changed", "1")])
    view = await kv.view("f/")
    await asyncio.sleep(10)
    assert view.age_s < 2
    before = view.snapshot()

    # The keys change while the view's server is down.
    await server.stop()
    await other.txn([], [Op.delete("f/gone"), Op.put("f/changed", "2")])
    if is_compacted:
        await other.compact((await other.put("k")).revision)
    await asyncio.sleep(60)
    assert view == before
    assert 60 <= view.age_s < 62

    await server.start()
    assert (await view.wait(before)).keys == {"gone", "changed"}
    assert view == {"same": b"1", "changed": b"2"}
    await until(lambda: view.age_s < 2)


async def test_the_age_stays_low_while_other_watches_are_busy(kv):
    view = await kv.view("f/")
    async with kv.watch("busy"):
        for _ in range(20):
            await kv.put("busy")
            await asyncio.sleep(0.3)
            assert view.age_s < 2


@pytest.mark.slow
@pytest.mark.parametrize("compacts", [False, True])
async def test_the_age_includes_the_time_that_responses_are_queued(kv, compacts):
    """The client takes only two responses per second. A compaction makes the server report progress unasked."""
    loop, stream, queued = asyncio.get_running_loop(), kv._core.watches, []
    await kv.put("f/n", "0")
    view, replaced_at = await kv.view("f/"), []
    await asyncio.sleep(2)
    take, stream._take = stream._take, queued.append
    for number in range(1, 40):
        revision = (await kv.put("f/n", str(number))).revision
        replaced_at.append(loop.time())
        if compacts:
            await kv.compact(revision)
        await asyncio.sleep(0.5)
        assert view.age_s >= loop.time() - replaced_at[int(view["n"])]
        take(queued.pop(0))
    assert view.age_s > 5

    stream._take = take
    for each in queued:
        take(each)
    assert view.age_s > 5, "the view has not applied them yet"
    await settle()
    assert view.age_s < 2


async def test_without_a_server_there_is_no_view(kv, server):
    await server.stop()
    with pytest.raises(Unavailable):
        await kv.view("f/", timeout_s=1)


@pytest.mark.slow
async def test_a_view_that_does_not_wait_starts_in_an_outage_and_loads_later(kv, server, other):
    await other.put("f/k", "v")
    await server.stop()
    view, empty, seen = await kv.view("f/", wait=False), await kv.view("none/", wait=False), []
    view.on_change(seen.append)
    await asyncio.sleep(30)
    assert (view.is_loaded, dict(view), view.age_s) == (False, {}, math.inf)
    await server.start()
    await until(lambda: seen and empty.is_loaded)
    assert (seen[0].before, seen[0].keys) == ({}, {"k"})
    assert (view.is_loaded, dict(view)) == (True, {"k": b"v"})
    assert view.age_s < 2


async def test_each_callback_gets_the_first_read_however_late_it_is_added(kv):
    await kv.put("f/k", "v")
    view, seen = await kv.view("f/", wait=False), []
    await until(lambda: view.is_loaded)
    for count in (1, 2):
        view.on_change(seen.append)
        await settle()
        assert [(each.before, each.keys) for each in seen] == [({}, {"k"})] * count


async def test_a_write_before_the_first_read_waits_for_it(kv):
    await kv.put("f/old", "1")
    view = await kv.view("f/", wait=False)
    await view.put("new", "2")
    assert view == {"old": b"1", "new": b"2"}


@pytest.mark.parametrize("closed", ["view", "client"])
async def test_a_view_can_be_closed_before_its_first_read(kv, other, closed):
    await kv.put("f/k", "v")
    view = await other.view("f/", wait=False)
    await (view if closed == "view" else other).close()
    with pytest.raises(Unavailable, match="closed"):
        await view.wait()
    await asyncio.sleep(5)
    assert not view.is_loaded


async def test_a_view_of_strings_also_shows_plain_text(kv):
    for name, value in {
        "json": '"a\\n"',
        "plain": "My Shop",
        "port": "5432",
        "empty": "",
        "bad": b"\xff",
    }.items():
        await kv.put(f"f/{name}", value)
    view = await kv.view("f/", type=str)
    await view.put("quoted", '"1"')
    assert view == {"json": "a\n", "plain": "My Shop", "port": "5432", "empty": "", "quoted": '"1"'}


async def test_a_bad_value_is_logged_and_the_key_keeps_its_last_good_one(kv, server, other, caplog):
    await kv.put("f/never", b"\xff")
    view = await kv.view("f/", type=Flag)
    await settle()
    await server.stop()  # so that both values arrive together
    await other.put("f/beta", '{"enabled": true}')
    last = await other.put("f/beta", '{"enabled": "no"}')
    await server.start()
    await until(lambda: view.revision == last.revision)
    assert view == {"beta": Flag(True)}
    assert "f/never" in caplog.text
    assert "enabled: expected bool" in caplog.text
    await view.delete("beta")
    assert view == {}


async def test_a_reader_that_changes_its_value_affects_no_other(kv):
    view, mine = await kv.view("f/", type=Flag), Flag(True, ["ann"])
    await view.put("beta", mine)
    mine.users.clear()
    view["beta"].users.clear()
    assert view["beta"] == Flag(True, ["ann"])


async def test_wait_ignores_writes_that_change_nothing(kv):
    view = await kv.view("f/")
    await view.put("k", "v")
    known = view.snapshot()
    await view.put("k", "v")
    await kv.put("elsewhere")
    with pytest.raises(DeadlineExceeded):
        await view.wait(known, timeout_s=3)


@pytest.mark.slow
async def test_callbacks_get_changes_until_they_are_removed_and_survive_errors(kv, caplog):
    view, seen = await kv.view("f/"), []

    async def slow(change):
        await asyncio.sleep(1)
        raise KeyError(await kv.get("k"))

    view.on_change(lambda change: 1 / 0)
    view.on_change(slow)
    remove = view.on_change(lambda change: seen.append(sorted(change.keys)))
    for key in "abc":
        await view.put(key, "v")
    await until(lambda: seen == [["a"], ["b", "c"]])  # changes merge while the slow callback runs

    remove()
    await view.put("d", "v")
    await asyncio.sleep(3)
    assert len(seen) == 2
    assert [each.exc_info[0] for each in caplog.records if each.exc_info] == [ZeroDivisionError, KeyError] * 3


@pytest.mark.parametrize("callback", [lambda gone: gone, lambda gone: gone.result()], ids=["awaited", "read"])
async def test_callbacks_survive_a_cancelled_future(kv, callback, caplog):
    view, gone = await kv.view("f/"), asyncio.Future()
    gone.cancel()
    view.on_change(lambda change: callback(gone))
    await view.put("k", "1")
    await until(lambda: caplog.text.count("has failed") == 1)
    await view.put("k", "2")
    await until(lambda: caplog.text.count("has failed") == 2)


@pytest.mark.parametrize("closed", ["view", "client"])
async def test_a_closed_view_keeps_its_values_and_refuses_to_wait_or_write(kv, other, closed):
    view = await other.view("f/")
    await view.put("k", "v")
    waiting = asyncio.create_task(view.wait())
    await (view if closed == "view" else other).close()
    for call in (waiting, view.put("k", "new"), view.delete("k")):
        with pytest.raises(Unavailable, match="closed"):
            await call
    assert view["k"] == (await kv.get("f/k")).value == b"v"


async def test_a_dropped_view_stops_following_unless_it_has_a_callback(kv, server):
    dropped, seen = await kv.view("dropped/"), []
    (await kv.view("f/")).on_change(seen.append)
    await settle()
    del dropped
    gc.collect(0)
    await kv.put("f/k")
    await until(lambda: seen and len(server.cancels) == 1)
    assert len(kv._core.closers) == 1  # the view with the callback


async def test_wrong_arguments_are_refused_before_anything_is_sent(kv, server):
    for wrong in ({"prefix": None}, {"type": complex}, {"type": "Flag"}, {"timeout_s": 0}, {"wait": "no"}):
        for wait in (True, False):
            with pytest.raises(InvalidArgument):
                await kv.view(**{"prefix": "f/", "wait": wait} | wrong)
    assert not server.received

    # Wrong calls on open views send no command.
    view, raw = await kv.view("f/", type=Flag), await kv.view("f/")
    for call in (view.put("k", Flag("no")), view.put(1, Flag(True)), raw.put("k", 1), view.wait(5)):
        with pytest.raises(InvalidArgument):
            await call
    with pytest.raises(TypeError):
        view["k"] = Flag(True)
    assert not server.frames


async def test_a_late_watch_does_not_make_a_view_read_its_keys_again(kv, server, other):
    kv.timeout_s = 0.5
    delay_events(kv, 0.8)
    view = await kv.view("f/")
    await other.put("f/a", "1")
    await until(lambda: "a" in view)
    assert len(server.reads) == 1
