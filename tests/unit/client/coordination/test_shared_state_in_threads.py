"""Views, groups, barriers and updates with Client: threads, callbacks, garbage collection, forks and permissions."""

import asyncio
import gc
import os
import queue
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from paxos_rsm import DeadlineExceeded, InvalidArgument, Op, Unavailable
from tests.integration.waiting import eventually
from tests.stage import until
from tests.unit.client.coordination.contenders import ann
from tests.unit.client.programs import run as run_program
from tests.unit.client.threads import run


@pytest.mark.slow
@pytest.mark.usefixtures("simulated_loop", "kv")
async def test_permissions_below_the_name_suffice_and_a_view_outlives_their_loss(stage, caplog):
    async with ann(stage) as (kv, as_root):
        async with kv.group("l", "a") as group:
            assert group.members == {"a": b""}
        assert await kv.barrier("l", 1).wait() == 0
        assert await kv.update("l/k", lambda old: "1") == b"1"
        with pytest.raises(InvalidArgument, match="permission"):
            await kv.view("")

        # Without the permission the view keeps its values and ages. It recovers with the permission.
        view = await kv.view("l/")
        await as_root("UserRevokeRole name: 'ann' role: 'r'")
        await until(lambda: view.age_s > 10)
        assert view == {"k": b"1"}
        assert 1 <= caplog.text.count("permission denied") <= 2
        await as_root("UserGrantRole user: 'ann' role: 'r'")
        await view.put("k", "2")
        assert view == {"k": b"2"}


@pytest.mark.slow
@pytest.mark.usefixtures("simulated_loop", "kv")
async def test_a_view_that_does_not_wait_warns_once_of_a_missing_permission_and_loads_with_it(stage, caplog):
    async with ann(stage) as (kv, as_root):
        await as_root("UserRevokeRole name: 'ann' role: 'r'")
        view = await kv.view("l/", wait=False)
        await asyncio.sleep(20)
        assert not view.is_loaded
        (warning,) = (each for each in caplog.records if each.levelname == "WARNING")
        assert "permission denied" in warning.getMessage()
        await as_root("UserGrantRole user: 'ann' role: 'r'")
        await until(lambda: view.is_loaded)


@pytest.mark.slow
async def test_threads_read_whole_transactions_while_keys_come_and_go(server):
    """Each transaction replaces all 20 keys, so a reader must see none or 20 equal values."""

    def work(kv):
        view, done = kv.view("f/", type=int), threading.Event()

        def read():
            while not done.wait(0.001):
                values = list(view.values())
                assert len(values) in (0, 20)
                assert len(set(values)) <= 1

        with ThreadPoolExecutor(4) as pool:
            readers = [pool.submit(read) for _ in range(4)]
            for step in range(10):
                puts = [Op.put(f"f/{step}/{number}", str(step)) for number in range(20)]
                kv.txn([], [Op.delete("f/", end=f"f/{step}"), *puts])
            eventually(lambda: "9/0" in view, "the last transaction")
            done.set()
        for reader in readers:
            reader.result()

    await run(server, work)


@pytest.mark.slow
async def test_a_callback_may_raise_and_may_use_the_client_and_the_view(server, caplog):
    def work(kv):
        seen = queue.Queue()

        def mirror(change):
            if "a" in change.keys:
                view.put("b", kv.get("f/a").value)
            seen.put(sorted(change.keys))

        with kv.view("f/") as view:
            view.on_change(lambda change: 1 / 0)
            view.on_change(mirror)
            view.put("a", "1")
            assert [seen.get(timeout=30) for _ in range(2)] == [["a"], ["b"]]
            with pytest.raises(DeadlineExceeded):
                view.wait(timeout_s=0)
            with pytest.raises(InvalidArgument, match="plain function"):
                view.on_change(until)

        # Closing the view ends its thread, and keeps its values.
        eventually(lambda: all(each.name != "paxos_rsm view" for each in threading.enumerate()), "its end")
        with pytest.raises(Unavailable):
            view.wait()
        assert view == {"a": b"1", "b": b"1"}

    await run(server, work)
    assert caplog.text.count("ZeroDivisionError") == 2


@pytest.mark.slow
async def test_a_dropped_view_stops_following(server):
    def work(kv):
        view = kv.view("f/")
        view.put("k", "v")
        del view
        gc.collect(0)
        eventually(lambda: server.cancels and not kv._async._core.closers, "the end of the watch")

    await run(server, work)


@pytest.mark.slow
async def test_threads_meet_in_a_group_and_at_a_barrier_and_update_with_the_client(server):
    def work(kv):
        barrier = kv.barrier("b", 3)

        def member(name):
            with kv.group("g", name) as group:
                members = group.members
                while len(members) < 3:
                    members = group.wait(members)
                kv.update("n", lambda old: (old or b"") + kv.get("step").value)
                return barrier.wait()

        kv.put("step", "x")
        with ThreadPoolExecutor(3) as pool:
            assert sorted(pool.map(member, "abc")) == [0, 1, 2]
        assert kv.get("n").value == b"xxx"
        with pytest.raises(InvalidArgument, match="plain function"):
            kv.update("n", until)

    await run(server, work)


FORK = """
import queue
flags, changes = kv.view('f/', type=int), queue.Queue()
flags.put('k', 1)
with kv.group('g', 'parent') as group:
    kv.view('f/').close()
    flags.on_change(lambda change: change.after.get('own') and changes.put(os.getpid()))
    wait, go = os.pipe()
    if not (child := os.fork()):
        os.read(wait, 1)
        follower.REFRESH_S = 60
        print(flags['k'], list(group.members), flush=True)
        flags.put('own', 3)
        print(changes.get() == os.getpid(), 'pydantic' in sys.modules, flush=True)
        sys.exit()
    flags.put('k', 2)
    with kv.group('g', 'later'):
        os.write(go, b'!')
        assert os.waitpid(child, 0)[1] == 0
    print(changes.get() == os.getpid(), flags['own'], len(kv.range(prefix='g/')))
"""

ASYNC_FORK = """
import asyncio
from paxos_rsm import AsyncClient
loop, client = asyncio.new_event_loop(), AsyncClient(sys.argv[1], timeout_s=30)
flags = loop.run_until_complete(client.view('f/'))
async def follow():
    await client.put('f/k', 'v')
    while 'k' not in flags:
        await flags.wait()
    print(flags['k'], flush=True)
if not (child := os.fork()):
    asyncio.run(follow())
    os._exit(0)
os.waitpid(child, 0)
loop.run_until_complete(flags.put('k', 'w'))
print(flags['k'])
loop.run_until_complete(client.close())
loop.close()
"""

CALLBACK_FORK = """
import gc, queue
changes = queue.Queue()
kv.view('f/', wait=False).on_change(lambda change: changes.put(dict(change.after)))
kv.put('f/k', 'parent')
print(changes.get(), flush=True)
for generation in ('child', 'grandchild'):
    if child := os.fork():
        os._exit(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
    gc.collect()
    changes = queue.Queue()
    kv.put('f/k', generation)
    print(changes.get(), flush=True)
"""

ASYNC_CALLBACK_FORK = """
import asyncio, gc
from paxos_rsm import AsyncClient
loop, client, changes = asyncio.new_event_loop(), AsyncClient(sys.argv[1], timeout_s=30), asyncio.Queue()
async def register():
    (await client.view('f/', wait=False)).on_change(changes.put)
async def work():
    await client.put('f/k', 'v')
    print(dict((await changes.get()).after), flush=True)
loop.run_until_complete(register())
if not (child := os.fork()):
    gc.collect()
    asyncio.run(work())
    os._exit(0)
os._exit(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
"""

PREAMBLE = """
import warnings
warnings.filterwarnings('ignore', '.*multi-threaded')
from paxos_rsm.client.coordination import follower
"""


@pytest.mark.slow
@pytest.mark.skipif(not hasattr(os, "fork"), reason="there is no fork here")
@pytest.mark.parametrize(
    ("program", "lines"),
    [(FORK, ["2 ['parent', 'later']", "True False", "True 3 1"]), (ASYNC_FORK, ["b'v'", "b'w'"])],
    ids=["Client", "AsyncClient"],
)
async def test_a_child_follows_an_inherited_view_and_leaves_the_parent_in_its_group(server, program, lines):
    """Runs a program that forks. ``lines`` is what the child and then the parent print."""
    assert (await run_program(server, PREAMBLE + program)).splitlines() == lines


@pytest.mark.slow
@pytest.mark.skipif(not hasattr(os, "fork"), reason="there is no fork here")
@pytest.mark.parametrize(
    ("program", "values"),
    [(CALLBACK_FORK, [b"parent", b"child", b"grandchild"]), (ASYNC_CALLBACK_FORK, [b"v"])],
    ids=["Client", "AsyncClient"],
)
async def test_callbacks_run_in_a_child_that_uses_only_the_client(server, program, values):
    printed = await run_program(server, PREAMBLE + program)
    assert printed.splitlines() == [str({"k": value}) for value in values]
