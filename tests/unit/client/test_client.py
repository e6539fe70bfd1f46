"""The blocking client has the same methods as AsyncClient, works in any thread, and leaves nothing behind."""

import asyncio
import gc
import inspect
import os
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import Mock, call

import pytest

from paxos_rsm import (
    AsyncBarrier,
    AsyncClient,
    AsyncElection,
    AsyncGroup,
    AsyncLease,
    AsyncLiveView,
    AsyncLock,
    AsyncScan,
    AsyncWatch,
    Barrier,
    Client,
    ClientError,
    Compare,
    Election,
    Group,
    Lease,
    LiveView,
    Lock,
    Op,
    Scan,
    Unavailable,
    Watch,
)
from tests.integration.waiting import eventually
from tests.support.forms import short_or_long
from tests.unit.client.programs import in_thread, run
from tests.unit.client.threads import background_threads

pytestmark = pytest.mark.nightly_long_form

# ---- it cannot drift -------------------------------------------------------------------------------------


BLOCKING_CLASS_OF = {
    AsyncClient: Client,
    AsyncWatch: Watch,
    AsyncLease: Lease,
    AsyncLock: Lock,
    AsyncElection: Election,
    AsyncScan: Scan,
    AsyncBarrier: Barrier,
    AsyncGroup: Group,
    AsyncLiveView: LiveView,
}
ASYNC_ONLY = {
    AsyncGroup: {"abandon"},
    AsyncLock: {"guard", "abandon"},
    AsyncElection: {"guard", "abandon"},
    AsyncLease: {"guard", "forget", "abandon", "closed", "when_lost", "when_renewed", "loss"},
}
"""Methods for cancellation, which threads do not have, and for internal use."""


def public(kind):
    """Returns the public members of a class by name."""
    return {name: member for name, member in inspect.getmembers_static(kind) if not name.startswith("_")}


def methods(kind):
    """Returns the public methods of a class by name."""
    return {name: member for name, member in public(kind).items() if callable(member)}


@pytest.mark.parametrize("kind", BLOCKING_CLASS_OF)
def test_the_blocking_class_has_the_methods_parameters_and_properties_of_the_async_one(kind):
    blocking = BLOCKING_CLASS_OF[kind]
    names = set(methods(kind)) - ASYNC_ONLY.get(kind, set())
    assert names == set(methods(blocking))
    for name in names | ({"__init__"} if kind is AsyncClient else set()):
        ours, theirs = getattr(blocking, name), getattr(kind, name)
        mine, others = (
            [(each.name, each.kind, each.default) for each in inspect.signature(method).parameters.values()]
            for method in (ours, theirs)
        )
        assert mine == others, name
        assert not inspect.iscoroutinefunction(ours)
    instance = {AsyncLease: {"id", "ttl_s"}, AsyncClient: {"timeout_s"}}  # attributes there, properties here

    def properties(of):
        return {name for name, member in public(of).items() if isinstance(member, property)}

    assert properties(kind) | instance.get(kind, set()) == properties(blocking)


def test_handwritten_blocking_methods_forward_all_arguments_to_the_async_client():
    kv = Client("a:1")
    async_client = kv._async = Mock()
    kv._background.run = lambda make: make()
    lease = Mock(Lease, _async="the lease")
    options = {"ttl_s": 3, "raise_if_lost": False, "timeout_s": 2, "owner": "me", "max_hold_s": 9}

    kv.lock("l", lease=lease, **options)
    kv.semaphore("s", 7, lease=lease, **options)
    kv.read_write_lock("r", lease=lease, **options)
    kv.election("e", ttl_s=4, lease=lease)
    condition, one, other = Compare.exists("k"), Op.get("k"), Op.get("l")
    kv.txn([condition], [one], [other], timeout_s=5)

    assert async_client.mock_calls == [
        call.lock("l", lease="the lease", **options),
        call.semaphore("s", 7, lease="the lease", **options),
        call.read_write_lock("r", lease="the lease", **options),
        call.election("e", ttl_s=4, lease="the lease", raise_if_lost=True),
        call.txn([condition], [one], [other], timeout_s=5),
    ]


# ---- it works --------------------------------------------------------------------------------------------


async def test_closing_a_namespace_does_not_close_the_client(server):
    def work():
        with Client(server.endpoint, timeout_s=30) as kv:
            with kv.namespace("a/").namespace("b/") as view:
                view.put("k", "v")
                assert [each.key for each in view.scan()] == [b"k"]
            assert kv.get("a/b/k").value == b"v"

    await in_thread(work)
    assert server.closes == 1  # the session was closed once, by the client


@pytest.mark.slow
async def test_many_threads_share_one_client(server):
    def work():
        with Client(server.endpoint, timeout_s=30) as kv, ThreadPoolExecutor(16) as pool:
            revisions = list(pool.map(lambda n: kv.put("k", str(n)).revision, range(160)))
            assert sorted(revisions) == list(range(2, 162))
            assert kv.get("k").version == 160

    await in_thread(work)
    assert server.streams == 1
    assert len(server.opens) == 1


async def test_close_ends_the_thread_and_is_idempotent(server):
    def work():
        kv = Client(server.endpoint, timeout_s=30)
        assert background_threads() == [], "the thread starts with the first call"
        kv.put("k", "v")
        assert len(background_threads()) == 1
        kv.close()
        kv.close()
        assert background_threads() == []
        with pytest.raises(Unavailable, match="closed"):
            kv.get("k")

    await in_thread(work)


async def test_an_async_client_belongs_to_one_loop(kv):
    await kv.put("k", "v")
    with pytest.raises(ClientError, match="another event loop"):
        await in_thread(asyncio.run, kv.get("k"))
    with pytest.raises(ClientError, match="another event loop"):
        await in_thread(asyncio.run, kv.close())
    assert await kv.get("k")


@pytest.mark.slow
async def test_a_client_that_was_closed_with_its_loop_may_be_closed_in_another(server):
    kv = AsyncClient(server.endpoint, timeout_s=30)
    await in_thread(asyncio.run, kv.lock("job").acquire())
    await kv.close()


@pytest.mark.slow
async def test_a_watch_keeps_its_client_alive_and_ends_when_it_is_dropped(server):
    def watch():
        return Client(server.endpoint, timeout_s=30).watch("k", start_revision=1)

    def work():
        with Client(server.endpoint, timeout_s=30) as kv:
            kv.put("k", "v")
            for event in watch():
                assert event.value == b"v"
                break
            gc.collect()
            assert len(background_threads()) == 1, "the client of the watch is closed"
            for _ in kv.watch("k", start_revision=1):
                break
            eventually(lambda: not kv._async._core.watches._by_id, "end of the watch")

    await in_thread(work)


INTERRUPT = """
import asyncio, signal, time
def interrupt(*_):
    raise KeyboardInterrupt
signal.signal(signal.SIGALRM, interrupt)
signal.setitimer(signal.ITIMER_REAL, 0.3)
try:
    kv.put('k', 'v')
except KeyboardInterrupt:
    print('interrupted')
ends = time.monotonic() + 20
while any('AsyncClient.put' in repr(task) for task in asyncio.all_tasks(kv._background._loops[0])):
    if time.monotonic() > ends:
        raise SystemExit('the call goes on, and nobody waits for it')
    time.sleep(0.01)
"""


@pytest.mark.slow
async def test_ctrl_c_ends_the_call(server):
    server.hold()  # the server answers nothing, so the put blocks
    assert await run(server, INTERRUPT) == "interrupted\n"
    assert server.frames == []


FORK = """
import warnings
warnings.filterwarnings('ignore', 'This process .* is multi-threaded')  # Python warns of the client's thread
kv.put('k', 'v')
child = os.fork()
if child == 0:
    print(kv.compare_and_swap('k', 'v', 'w'), flush=True)
    sys.exit()
os.waitpid(child, 0)
kv.members()
print(kv.get('k').value, [name for name in sys.modules if name.startswith('grpc')])
"""


PRELOADED = """
child = os.fork()
os.write(1, str(kv.put('k', 'v').revision > 1).encode() + b'\\n')  # print may need two writes
if child:
    os.waitpid(child, 0)
"""


@pytest.mark.slow
@pytest.mark.skipif(not hasattr(os, "fork"), reason="there is no fork here")
async def test_a_client_that_was_not_used_before_a_fork_works_in_both_processes(server):
    """Web servers import a program, and fork then."""
    assert await run(server, PRELOADED) == "True\nTrue\n"


DAEMON = """
import threading
began = threading.Event()
def follow():
    with kv.watch('k') as watch:
        began.set()
        for event in watch:
            pass
threading.Thread(target=follow, daemon=True).start()
began.wait()
"""


@pytest.mark.slow
async def test_a_daemon_thread_in_a_watch_prints_nothing_at_exit(server):
    assert await run(server, DAEMON) == ""


@pytest.mark.slow
@pytest.mark.skipif(not hasattr(os, "fork"), reason="there is no fork here")
async def test_a_fork_has_its_own_session_and_no_program_has_to_close_a_client(server):
    printed = (await run(server, FORK)).splitlines()
    assert printed == ["True", "b'w' []"], "the program has not imported grpc"
    assert server.closes == 2, "both processes ended their sessions at the exit"


SIGNALS = """
import random, signal, threading
from paxos_rsm.client import background
def interrupt(*_):
    global handled
    handled += 1
    kv.put('handler', str(handled))
handled = written = 0
signal.signal(signal.SIGALRM, interrupt)
lock, real_loop, first = threading.Lock(), background._new_loop, [signal.SIGALRM]
def new_loop():
    with lock:  # asyncio and logging have such locks
        while first:
            signal.raise_signal(first.pop())
        return real_loop()
background._new_loop = new_loop
kv.put('main', '0')
print(kv.get('handler').value, kv.get('main').value)
while handled < int(os.environ["SIGNALS"]):
    signal.setitimer(signal.ITIMER_REAL, random.uniform(0.00001, 0.002))
    written += 1
    kv.put('main', str(written))
signal.setitimer(signal.ITIMER_REAL, 0)
print(int(kv.get('handler').value) == handled, int(kv.get('main').value) == written)
"""


@pytest.mark.slow
async def test_a_signal_handler_may_call_it_while_a_call_is_interrupted(server):
    """The first signal arrives while the first call starts the client, and later ones at random moments.

    The program prints both values after the first signal, and at the end whether no write was lost.

    """
    assert await run(server, SIGNALS, SIGNALS=str(short_or_long(60, 200))) == "b'1' b'0'\nTrue True\n"
