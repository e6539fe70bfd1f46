"""A dump in a forked child has the state of its fork, or is abandoned."""

import logging
import os
import signal
import sys
import threading
import time
from contextlib import closing, suppress
from itertools import count, repeat
from types import SimpleNamespace

import pytest

from paxos_rsm.machines.slices import SLICE_BYTES, SnapshotAbandoned
from paxos_rsm.services.machine.service_machine import ServiceMachine, local_state_of
from paxos_rsm.util.os.resources import descriptors
from tests.support.till import Till, add, noticed, restored, stubs

if sys.platform != "linux":
    pytest.skip("only Linux dumps in a child", allow_module_level=True)

from paxos_rsm.services.machine import child_dump

pytestmark = [pytest.mark.filterwarnings("error"), pytest.mark.slow]


class DeclaredTill(ServiceMachine, stubs.TillServicer):
    notes: list[str] = []  # noqa: RUF012

    def Add(self, request, context):
        return request


def pipes_and_memory_files():
    """Leaves out other descriptors, because a library that an earlier test has used may replace one at each fork."""
    links = set()
    for each in descriptors():
        with suppress(FileNotFoundError):
            links.add(os.readlink(f"/proc/self/fd/{each}"))
    return {link for link in links if link.startswith(("pipe:", "/memfd:"))}


@pytest.fixture
def children(monkeypatch):
    """The IDs of the children. Afterwards, none is left, nor any of their descriptors."""

    def fork():
        pids.append(real_fork())
        return pids[-1]

    pids, real_fork, before = [], os.fork, pipes_and_memory_files()
    monkeypatch.setattr(os, "fork", fork)
    yield pids
    for thread in threading.enumerate():
        if thread.name == "dump-reaper":
            thread.join()
    assert not [pid for pid in pids if os.path.exists(f"/proc/{pid}")]
    assert pipes_and_memory_files() <= before
    assert signal.SIGINT not in signal.pthread_sigmask(signal.SIG_BLOCK, [])


def hang():
    threading.Event().wait()


def test_a_snapshot_has_the_bytes_of_its_time_and_a_digest_needs_no_child(children):
    till = noticed(Till())
    add(till, 5, key="k")
    before, digest = b"".join(till.snapshot()), till.digest()
    local_state_of(till).dumper = child_dump.ChildDumper()
    slices = till.snapshot()
    assert till.digest() == digest
    add(till, 7, key="later")
    assert (b"".join(slices), len(children)) == (before, 1)
    assert restored(Till(), till).digest() == till.digest()


@pytest.mark.parametrize("size", [0, 1, SLICE_BYTES, 3 * SLICE_BYTES + 1])
def test_a_dump_of_any_size(children, size):
    data = os.urandom(size)
    assert b"".join(child_dump.ChildDumper().start(lambda: data)) == data


def test_a_child_ignores_signals_and_the_locks_of_other_threads(children, capfd):
    def dump():
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            os.kill(os.getpid(), number)
        sys.stderr.write("dumping\n")
        logging.getLogger("user").error("dumping")
        return b"state"

    thread = threading.Thread(target=(may_end := threading.Event()).wait)
    thread.start()
    try:
        assert list(child_dump.ChildDumper().start(dump)) == [b"state"]
    finally:
        may_end.set()
        thread.join()
    assert capfd.readouterr() == ("", "")


@pytest.mark.parametrize(
    ("dump", "word"),
    [
        (lambda file: 1 // 0, "ZeroDivisionError"),
        (lambda file: len(None), "TypeError"),
        (lambda file: sys.exit(0), "SystemExit"),
        (lambda file: os._exit(0), "status"),
        (lambda file: bytes(1 << 62), "MemoryError"),
        (lambda file: os.kill(os.getpid(), signal.SIGKILL), "-9"),
        (lambda file: file.read(), "Bad file descriptor"),
        (lambda file: open(file.name, "rb").read(), "open a file"),  # noqa: SIM115
    ],
)
def test_after_a_failure_the_member_dumps_by_itself(children, caplog, dump, word):
    dumps = child_dump.ChildDumper()
    with open(__file__, "rb") as file, pytest.raises(SnapshotAbandoned):
        list(slices := dumps.start(lambda: dump(file)))
    slices.close()
    assert word in caplog.records[-1].args[0]
    assert dumps.start(bytes) is None


def test_an_unsavable_value_fails_only_its_own_dump(children, caplog):
    till = noticed(DeclaredTill())
    local_state_of(till).dumper = child_dump.ChildDumper(is_declared=True)
    till.notes.append(object())
    with closing(till.snapshot()) as slices, pytest.raises(TypeError, match=r"self\.notes\[0\]"):
        list(slices)
    till.notes[0] = "saved"
    assert b"saved" in b"".join(till.snapshot())
    assert len(children) == 2
    assert not caplog.records


def spin():
    while True:
        pass


@pytest.mark.parametrize(("dump", "seconds"), [(hang, child_dump.IDLE_S), (spin, child_dump.LIMIT_S)])
def test_a_hung_child_is_ended(children, caplog, monkeypatch, dump, seconds):
    slices = child_dump.ChildDumper().start(dump)
    assert not slices.wait()
    clock = count(time.monotonic(), seconds + 1)
    monkeypatch.setattr(child_dump, "time", SimpleNamespace(monotonic=lambda: next(clock)))
    with pytest.raises(SnapshotAbandoned):
        next(slices)
    slices.close()
    assert "not finished" in caplog.text


def test_closing_ends_a_child_and_is_no_failure(children):
    dumps = child_dump.ChildDumper()
    dumps.start(hang).close()
    assert list(dumps.start(lambda: b"state")) == [b"state"]


@pytest.mark.parametrize("dump", [hang, lambda: 1 // 0])
def test_the_member_does_not_wait_for_the_end_of_a_cancelled_or_failed_child(children, monkeypatch, dump):
    def waitpid(pid, options, real=os.waitpid):
        waiting.append(threading.current_thread())
        return real(pid, options)

    waiting = []
    monkeypatch.setattr(os, "waitpid", waitpid)
    slices = child_dump.ChildDumper().start(dump)
    if dump is not hang:
        with pytest.raises(SnapshotAbandoned):
            next(slices)
    slices.close()
    assert threading.current_thread() not in waiting


def test_no_child_starts_if_its_exit_code_would_be_lost(children, caplog, monkeypatch):
    monkeypatch.setattr(signal, "getsignal", lambda _: signal.SIG_IGN)
    assert (child_dump.ChildDumper().start(bytes), children) == (None, [])
    assert "SIGCHLD" in caplog.text


def test_a_fork_that_fails(children, caplog, monkeypatch):
    monkeypatch.setattr(os, "fork", map(os.close, repeat(-1)).__next__)
    assert child_dump.ChildDumper().start(bytes) is None
    assert "cannot fork" in caplog.text
