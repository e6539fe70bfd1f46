"""One bad call of an object harms only itself."""

import asyncio
import itertools
import os
import random
import signal
import sys
import threading
from contextlib import suppress
from pathlib import Path

import pytest

from paxos_rsm import AsyncClient, Compare, Op
from paxos_rsm.errors import CommandFailed
from paxos_rsm.objects.machine.operations import DELETE, DUMP, load_calls
from paxos_rsm.objects.methods import RETURNED
from paxos_rsm.testing import chaos
from paxos_rsm.testing.chaos.workload import Rates
from paxos_rsm.testing.local.cluster import LocalCluster
from tests.integration.bad_calls import FIELDS, Risky, Uncopyable, Unloadable, descendants, is_running
from tests.integration.clients import DEADLINE_S
from tests.integration.waiting import eventually, same_state, status_now
from tests.support.forms import short_or_long

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs /proc, and limits on memory")

OBJECTS = {"risky": "tests.integration.bad_calls:Risky"}
LIMITS = {"object-timeout": "1h", "object-memory-bytes": "400MiB"}


@pytest.fixture(scope="module")
def limited(new_shared_cluster):
    """Three servers that limit the memory of objects, with a timeout that never expires."""
    cluster = new_shared_cluster(objects=OBJECTS, options=LIMITS)
    cluster.start()
    return cluster


@pytest.fixture(scope="module")
def hurried(new_shared_cluster):
    """One server that gives a call of an object two seconds."""
    cluster = new_shared_cluster(1, objects=OBJECTS, options={"object-timeout": "2s"})
    cluster.start()
    return cluster


def files_of(pid):
    """Returns what a process has open, except the standard streams."""
    found = set()
    for path in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(FileNotFoundError):  # it has just been closed
            found |= {os.readlink(path)} if int(path.name) > 2 else set()
    return found - {os.devnull}


def risky_in(cluster):
    """Returns a proxy for the object of bad_calls.py, whose methods misbehave on request."""
    return cluster.client(timeout_s=DEADLINE_S).object(Risky, "risky")


@pytest.mark.parametrize(
    ("how", "cause"),
    [
        ("loop", "--object-timeout"),
        ("loop in C", "--object-timeout"),
        ("hog", "--object-memory-bytes"),
        ("exit", "exit code 3"),
        ("crash", "Segmentation"),
    ],
)
async def test_only_the_bad_call_of_a_batch_fails(limited, hurried, how, cause):
    """The calls before and after it count to 1 and 2. The bad call's own change, to "lost", is rolled back."""
    cluster = hurried if "loop" in how else limited
    async with AsyncClient(cluster.endpoints, timeout_s=DEADLINE_S) as client:
        risky = client.object(Risky, "risky")
        calls = risky.add(how), risky.misbehave(how), risky.add(how)
        first, bad, second = await asyncio.gather(*calls, return_exceptions=True)
        assert (first, second, await risky.get("lost")) == (1, 2, 0)
    assert isinstance(bad, CommandFailed)
    assert "Risky.misbehave" in str(bad)
    assert cause in str(bad)
    eventually(lambda: same_state(cluster), "equal states")


async def test_a_transaction_keeps_both_calls_if_its_duplicate_fails(limited):
    async with AsyncClient(limited.endpoints, timeout_s=DEADLINE_S) as client:
        risky = client.object(Risky, "risky")
        await risky.add("bob")
        steps = [Op.put("sent", ""), Op.call(risky, Risky.add, "ann"), Op.call(risky, Risky.add, "bob")]
        results = await asyncio.gather(*(client.txn([Compare.missing("sent")], steps) for _ in range(2)))
        assert list(map(bool, results)) == [True, False]
        assert await risky.add("bob") == 3


@pytest.mark.parametrize("kind", FIELDS)
def test_a_command_can_log_any_field(limited, kind):
    risky_in(limited).log_field(kind)
    eventually(lambda: f'msg="a field with {kind}"' in "".join(limited.logs().values()), "message")
    assert all(server.running for server in limited)


def test_a_call_that_ran_out_of_time_is_not_run_again_at_once(hurried, tmp_path):
    """The command creates the marker file when it runs. The second call fails without running."""
    risky, marker = risky_in(hurried), tmp_path / "ran"
    for has_run in (True, False):
        marker.unlink(missing_ok=True)
        with pytest.raises(CommandFailed, match="--object-timeout"):
            risky.misbehave("loop", str(marker))
        assert marker.exists() == has_run


def test_a_timer_that_crashes_is_logged_and_stays_pending(limited):
    risky = risky_in(limited)
    timer = risky.misbehave_later("exit")
    eventually(lambda: "a timer failed: Risky.misbehave" in "".join(limited.logs().values()), "message")
    assert risky.call_off(timer)
    assert risky.get("lost") == 0


def test_an_endless_query_is_interrupted(hurried):
    risky = risky_in(hurried)
    with pytest.raises(CommandFailed, match=r"Risky\.spin.*--object-timeout"):
        risky.spin()
    assert risky.get("a") == 0
    eventually(lambda: "bad_calls.py:" in hurried["n1"].log(), "place of the loop")


def test_a_change_larger_than_one_message_reaches_all_servers(limited):
    risky = risky_in(limited)
    risky.fill(20, 1 << 20)  # more than the largest message between servers
    assert risky.sizes()[0] == 20
    eventually(lambda: same_state(limited), "equal states")
    risky.fill(20, 0)


async def test_the_store_is_served_during_an_endless_command_whose_process_ends_with_the_server(
    new_cluster, tmp_path
):
    cluster = new_cluster(1, objects=OBJECTS, options={"object-timeout": "1h"})
    cluster.start()
    server, marker = cluster["n1"], tmp_path / "running"

    # Commands run in a child process, which logs through the server and shares no files with it.
    worker = risky_in(cluster).report()
    eventually(lambda: 'logger=shop msg="from a command" order=7' in server.log(), "message of the command")
    processes = descendants(server.pid)
    assert worker in processes
    assert not any(files_of(each) & files_of(server.pid) for each in processes)

    # During an endless command, locks and puts work, and the leader stays.
    ballot = status_now(server).ballot
    async with AsyncClient(cluster.endpoints, timeout_s=DEADLINE_S) as caller:
        endless = asyncio.ensure_future(caller.object(Risky, "risky").misbehave("loop in C", str(marker)))
        await asyncio.to_thread(eventually, marker.exists, "start of the command")
        async with AsyncClient(cluster.endpoints, timeout_s=DEADLINE_S) as other, other.lock("door"):
            await other.put("a", "1")
        assert not endless.done()
        assert status_now(server).ballot == ballot
        server.kill()
        eventually(lambda: not any(map(is_running, processes)), "end of the executor")
        endless.cancel()


def test_commands_run_after_any_process_of_the_executor_was_killed(new_cluster):
    """Each slice selects processes among the server's descendants."""
    cluster = new_cluster(1, objects=OBJECTS)
    cluster.start()
    risky, totals = risky_in(cluster), itertools.count(1)
    for killed in (slice(1, 2), slice(0, 2), slice(0, 1), slice(None)):
        assert risky.add("a") == next(totals)
        processes = descendants(cluster["n1"].pid)[killed]
        for pid in processes:
            os.kill(pid, signal.SIGKILL)
        eventually(lambda ended=processes: not any(map(is_running, ended)), "end of the processes")
    assert risky.add("a") == next(totals)


def test_a_call_whose_process_is_killed_once_runs_again(limited, tmp_path):
    assert risky_in(limited).die_once(str(tmp_path / "died")) == 1


def test_a_command_can_terminate_its_child(limited):
    assert risky_in(limited).terminate_a_child() == -signal.SIGTERM


@pytest.mark.parametrize(("how", "cause"), [("exit", "exit code 3"), ("raise", "ZeroDivisionError")])
def test_the_child_of_a_failed_command_ends_too(limited, tmp_path, how, cause):
    with pytest.raises(CommandFailed, match=cause):
        risky_in(limited).fail_beside_a_child(how, str(tmp_path / "pid"))
    eventually(lambda: not is_running((tmp_path / "pid").read_text()), "end of the child")


@pytest.mark.parametrize("method", [Risky.litter, Risky.litter_in_query])
def test_cyclic_garbage_is_collected(limited, method):
    risky = risky_in(limited)
    assert max(risky.call(method) for _ in range(8)) < 5


def test_an_object_that_has_grown_to_the_limit_can_be_restarted_reloaded_and_shrunk(new_cluster):
    cluster = new_cluster(1, objects=OBJECTS, options=LIMITS | {"object-memory-bytes": "24MiB"})
    cluster.start()
    client, risky = cluster.client(timeout_s=DEADLINE_S), risky_in(cluster)
    for number in range(300):
        with suppress(CommandFailed):
            risky.set_text(number, 200_000)
    assert 12 << 20 < risky.sizes()[0] * 200_000 < 24 << 20
    cluster.restart()
    with pytest.raises(CommandFailed, match="--object-memory-bytes"):
        risky.fill(300, 200_000)
    risky.remove_text(1)
    sizes = risky.sizes()
    dump = client.query(b"\0risky\0" + DUMP)[1:].decode()
    for call in (DELETE, *load_calls(dump)):
        assert client.submit(b"\0risky\0" + call).startswith(RETURNED)
    risky.set_text(2, 0)
    assert risky.sizes() == sizes


def test_an_object_that_no_worker_can_load_fails_alone_and_can_be_deleted(new_cluster, tmp_path):
    cluster = new_cluster(1, objects=OBJECTS | {"bad": "tests.integration.bad_calls:Unloadable"})
    cluster.start()
    client, marker, calls = cluster.client(timeout_s=DEADLINE_S), tmp_path / "ends", 40
    bad = client.object(Unloadable, "bad")
    bad.add(str(marker), cluster["n1"].pid)
    marker.touch()
    for total in range(1, calls):
        with pytest.raises(CommandFailed, match="loading"):
            bad.add("/absent", 0)
        assert client.object(Risky, "risky").add("a") == total
    assert len(marker.read_text()) < calls  # the starts back off
    client.submit(b"\0bad\0" + DELETE)
    assert bad.add("/absent", 0) == 1


def kill_until(stop, cluster, seed, killed):
    """Kills a process of an executor now and then."""
    rnd = random.Random(seed)
    while not stop.wait(rnd.uniform(0.2, 1.5)):
        below = [descendants(pid) for server in cluster if (pid := server.pid)]
        if with_worker := [each for each in below if len(each) > 1]:
            with suppress(ProcessLookupError):
                os.kill(rnd.choices(rnd.choice(with_worker)[:2], [1, 4])[0], signal.SIGKILL)
                killed.append(1)


@pytest.mark.timeout(900)
@pytest.mark.parametrize("seed", short_or_long([83], [83, 6301, 6302, 6303]))
def test_chaos_with_killed_executors_is_linearizable(monkeypatch, tmp_path, tell, seed):
    """During a chaos run, a thread kills the processes that execute the bank's commands."""
    plan = chaos.draw_plan(seed, servers=3, minutes=2)
    if seed == 83:  # its faults are short
        plan = chaos.draw_plan(seed, servers=3, only=["leader-deaf", "leader-kill"], times=1)
    stop, killed, threads = threading.Event(), [], []

    class WithKiller(LocalCluster):
        def start(self, **options):
            super().start(**options)
            if not threads:
                threads.append(threading.Thread(target=kill_until, args=(stop, self, seed, killed)))
                threads[0].start()

    def progress(now):
        if now.phase == "waiting for the last answers":
            stop.set()

    monkeypatch.setattr("paxos_rsm.testing.chaos.run.LocalCluster", WithKiller)
    rates = Rates(keys=12, transactions=40, counter=1, once=1, probes=5)
    settings = chaos.ChaosSettings(
        plan, tmp_path, "", rates, allow_missing=True, missing=chaos.missing_needs()
    )
    try:
        result = chaos.run_chaos(settings, progress)
    finally:
        stop.set()
        for thread in threads:
            thread.join()
    assert {each.outcome for each in result.checks} == {"ok"}, result.checks
    assert "bank" in result.checks[-1].name
    assert killed
    tell(f"chaos, seed {seed}: {result.checks[-1].summary}; {len(killed)} killed executors")


def test_an_object_that_the_server_cannot_copy_fails_alone(new_cluster):
    cluster = new_cluster(1, objects=OBJECTS | {"bad": "tests.integration.bad_calls:Uncopyable"})
    cluster.start()
    client = cluster.client(timeout_s=DEADLINE_S)
    client.object(Risky, "risky").add("first")  # creates both objects
    client.object(Uncopyable, "bad").poison()
    with pytest.raises(CommandFailed, match="NotAgreed"):
        client.object(Uncopyable, "bad").touch()
    assert client.object(Risky, "risky").add("a") == 1
