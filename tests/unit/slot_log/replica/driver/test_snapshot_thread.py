"""The event loop's part of a snapshot. test_snapshot_keeper.py has whole snapshots."""

import asyncio
import gc
import threading
import time

import pytest

from paxos_rsm.slot_log.replica.driver import snapshot_thread
from paxos_rsm.slot_log.replica.driver.snapshot_thread import PIECE_BYTES, SLICE_S, SnapshotThread


async def test_reading_the_state_pauses_after_a_time_slice_for_as_long_as_the_slice():
    thread = SnapshotThread(lambda: None, lambda error: None)

    def slices():
        yield from (b"a", b"b")
        end = time.thread_time() + SLICE_S
        while time.thread_time() < end:
            pass
        yield from (b"c", b"d")

    pieces = thread.cut(slices())
    assert next(pieces) == b"abc"
    walked_at, done = time.monotonic(), asyncio.Event()
    thread.work_on_files(lambda: None, lambda result, error: done.set())
    await done.wait()
    assert time.monotonic() - walked_at >= SLICE_S
    assert list(pieces) == [b"d"]
    await thread.close()


async def test_pieces_stay_small_on_a_fast_processor(monkeypatch):
    monkeypatch.setattr(snapshot_thread, "thread_time", lambda: 0.0)
    thread = SnapshotThread(lambda: None, lambda error: None)
    slices = [bytes([number]) * (PIECE_BYTES // 4) for number in range(9)]
    pieces = list(thread.cut(iter(slices)))
    assert list(map(len, pieces)) == [PIECE_BYTES, PIECE_BYTES, PIECE_BYTES // 4]
    assert b"".join(pieces) == b"".join(slices)
    await thread.close()


async def test_results_and_errors_reach_the_callback_and_a_failing_callback_stops_the_server():
    turns = []
    failed = asyncio.get_running_loop().create_future()
    thread = SnapshotThread(lambda: turns.append(True), failed.set_result)
    reported = []

    def done(result, error):
        reported.append(result)
        if error is not None:
            raise error

    thread.work_on_files(lambda: 7, done)
    thread.work_on_files(lambda: 1 // 0, done)
    assert isinstance(await failed, ZeroDivisionError)
    assert (reported, turns) == ([7, None], [True])
    await thread.close()


async def test_no_callback_runs_after_close():
    reported = []
    thread = SnapshotThread(lambda: None, reported.append)
    thread.work_on_files(lambda: time.sleep(0.01), lambda *outcome: reported.append(outcome))
    await thread.close()
    thread.work_on_files(lambda: None, lambda *outcome: reported.append(outcome))
    await asyncio.sleep(0.01)
    assert not reported


@pytest.mark.slow
async def test_an_error_after_the_end_is_not_logged():
    loop, logged, has_begun, may_fail = asyncio.get_running_loop(), [], asyncio.Event(), threading.Event()
    loop.set_exception_handler(lambda _, context: logged.append(context))

    def fail():
        loop.call_soon_threadsafe(has_begun.set)
        may_fail.wait()
        raise OSError("no space left")

    thread = SnapshotThread(lambda: None, logged.append)
    thread.work_on_files(fail, lambda *outcome: logged.append(outcome))
    await has_begun.wait()
    loop.call_soon(may_fail.set)
    await thread.close()
    gc.collect()
    assert not logged
