"""The three calls of Client: work in threads, and all ways to end a call that blocks."""

import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from queue import SimpleQueue

import pytest

from paxos_rsm import InvalidArgument, LeaseLost
from tests.integration.waiting import eventually
from tests.unit.client.calls import LONG_S
from tests.unit.client.programs import in_thread
from tests.unit.client.runs import each_call, forever
from tests.unit.client.threads import run


def wind_down(kv, lock):
    """Waits until it must stop, and then uses the lock and the client."""
    assert lock.lost.wait(LONG_S)
    assert not lock.held
    lock.check()
    kv.put("result", str(lock.fencing_token))


@pytest.mark.slow
@each_call
async def test_close_in_another_thread_waits_for_work(server, kv, call):
    def program(client):
        locks = SimpleQueue()

        def work(*arguments):
            assert arguments[-1].held  # the last argument is the lock
            locks.put(arguments[-1])
            wind_down(client, arguments[-1])

        with ThreadPoolExecutor() as pool:
            calling = pool.submit(call, client, work)
            lock = locks.get(timeout=LONG_S)
            client.close()
            assert calling.result() is None
        with pytest.raises(LeaseLost):
            lock.check()

    await run(server, program)
    assert await kv.get("result")
    assert not await kv.leases()


@pytest.mark.slow
@each_call
async def test_work_may_close_its_client(server, kv, call):
    def program(client):
        def work(*arguments):
            client.close()
            wind_down(client, arguments[-1])

        call(client, work, grace_s=LONG_S)
        assert client._background.stopped

    await run(server, program)
    assert await kv.get("result")
    assert not await kv.leases()


@pytest.mark.slow
@each_call
async def test_sys_exit_in_work_ends_the_call_and_not_the_client(server, call):
    def program(client):
        with pytest.raises(SystemExit):
            call(client, lambda *_: sys.exit(3))
        assert not client.leases()

    await run(server, program)


@pytest.mark.slow
@each_call
@pytest.mark.parametrize("work", [forever, lambda *given: forever(*given)])
async def test_a_coroutine_function_is_refused(server, call, work):
    def program(client):
        with pytest.raises(InvalidArgument, match="AsyncClient"):
            call(client, work)

    await run(server, program)


@pytest.mark.slow
async def test_a_thread_that_is_slow_to_start_does_not_block_the_client(server, monkeypatch):
    starting, may_start, start = threading.Event(), threading.Event(), threading.Thread.start

    def start_slowly(thread):
        if thread.name == "paxos_rsm work":
            starting.set()
            may_start.wait(LONG_S)
        start(thread)

    def program(client):
        with ThreadPoolExecutor() as pool:
            calling = pool.submit(client.run_as_leader, "job", lambda _: order.append("work"))
            assert starting.wait(LONG_S)
            client.get("key")
            order.append("get")
            may_start.set()
            calling.result()

    order = []
    monkeypatch.setattr(threading.Thread, "start", start_slowly)
    await run(server, program)
    assert order == ["get", "work"]


@pytest.mark.slow
async def test_work_is_not_started_after_the_client_began_to_close(server, monkeypatch):
    """The second thread can start only after the first has ended, and the first closes the client."""
    start, locks = threading.Thread.start, []

    def start_slowly(thread):
        start(thread)
        if thread.name == "paxos_rsm work":
            thread.join(LONG_S)

    def program(client):
        def work(_partition, lock):
            locks.append(lock)
            eventually(lambda: len(client.range(prefix="job/partitions/")) == 2, "both locks")
            client.close()
            assert lock.lost.wait(LONG_S)

        client.run_partitions("job", range(2), work, grace_s=LONG_S)

    monkeypatch.setattr(threading.Thread, "start", start_slowly)
    await run(server, program)
    assert len(locks) == 1


@pytest.mark.slow
async def test_a_thread_that_cannot_start_ends_the_call(server, monkeypatch):
    start = threading.Thread.start

    def refuse(thread):
        if thread.name == "paxos_rsm work":
            raise RuntimeError("can't start new thread")
        start(thread)

    def program(client):
        with pytest.raises(RuntimeError, match="new thread"):
            client.run_partitions("job", range(2), lambda *_: None)
        assert not client.leases()

    monkeypatch.setattr(threading.Thread, "start", refuse)
    await run(server, program)


@pytest.mark.slow
async def test_run_cron_runs_work_in_a_thread(server):
    def program(client):
        def work(scheduled_at, lock):
            seen.append((scheduled_at % 1, lock.held))
            client.close()

        client.run_cron("job", "* * * * * *", work)

    seen = []
    await run(server, program)
    assert seen == [(0, True)]  # one run, at a whole second, with the lock held


@pytest.mark.slow
async def test_close_gives_up_on_work_that_ignores_lost(server):
    def program(client):
        locks, may_return = SimpleQueue(), threading.Event()

        def work(lock):
            locks.put((lock, threading.current_thread()))
            may_return.wait()

        with ThreadPoolExecutor() as pool:
            calling = pool.submit(client.run_as_leader, "job", work, grace_s=0)
            lock, thread = locks.get(timeout=LONG_S)
            client.close()
            calling.result()
        with pytest.raises(LeaseLost):
            lock.check()
        may_return.set()
        thread.join()

    await run(server, program)


PROGRAM = """
import os, signal, sys, threading
from paxos_rsm import Client

kv, how = Client(sys.argv[1], timeout_s=60), sys.argv[2]
signal.signal(signal.SIGINT, signal.default_int_handler)
signal.signal(signal.SIGTERM, lambda *_: kv.close())
working = threading.Event()

def work(lock):
    working.set()
    if how != "exit":
        os.kill(os.getpid(), signal.SIGTERM if how == "close" else signal.SIGINT)
    lock.lost.wait()
    if how == "ctrl-c twice":
        os.kill(os.getpid(), signal.SIGINT)
        threading.Event().wait()
    kv.put("result", str(lock.fencing_token))

def lead():
    kv.run_as_leader("job", work, grace_s=3600)

try:
    if how == "exit":
        threading.Thread(target=lead, daemon=True).start()
        working.wait()
    else:
        lead()
except KeyboardInterrupt:
    print("interrupted")
"""


@pytest.mark.slow
@pytest.mark.parametrize("how", ["close", "ctrl-c", "ctrl-c twice", "exit"])
async def test_signals_and_exit_let_the_work_finish_unless_ctrl_c_comes_twice(server, kv, how):
    command = [sys.executable, "-c", PROGRAM, server.endpoint, how]
    ended = await in_thread(
        lambda: subprocess.run(command, capture_output=True, text=True, timeout=LONG_S, check=True)
    )
    assert ("interrupted" in ended.stdout) == how.startswith("ctrl-c")
    assert "Traceback" not in ended.stderr
    if how != "ctrl-c twice":
        assert await kv.get("result")
        assert not await kv.leases()


@pytest.mark.slow
async def test_work_that_would_wait_for_its_own_lock_is_refused(server):
    def program(client):
        with pytest.raises(InvalidArgument, match="itself"):
            client.run_as_leader("job", client.lock("job")(lambda lock: None))

    await run(server, program)


@pytest.mark.slow
async def test_an_exception_after_the_client_has_closed_is_logged(server, caplog):
    def program(client):
        def work(_):
            threads.append(threading.current_thread())
            client.close()
            is_closed.wait(LONG_S)
            raise KeyError("too late")

        threads, is_closed = [], threading.Event()
        client.run_as_leader("job", work, grace_s=0)
        is_closed.set()
        threads[0].join()

    await run(server, program)
    assert "too late" in caplog.text
