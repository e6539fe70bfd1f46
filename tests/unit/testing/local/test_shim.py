"""The preloaded library, with processes that test one fault each."""

import errno
import json
import os
import re
import subprocess
import sys
import time

import pytest

from paxos_rsm.testing import FaultUnavailable, LocalClusterError
from paxos_rsm.testing.local import shim
from paxos_rsm.testing.local.shim import ServerFaults, cache_directory, preload_library

PRELUDE = """
import errno, json, os, sys, threading, time
folder = sys.argv[1]
def attempt(what, *arguments):
    try:
        what(*arguments)
    except OSError as error:
        return errno.errorcode[error.errno]
    return "done"
def file(name, where=folder):
    return os.open(os.path.join(where, name), os.O_RDWR | os.O_CREAT, 0o600)
def say(*told):
    print(json.dumps(told), flush=True)
"""


@pytest.fixture
def library():
    """The path of the compiled shim. Skips the test if it cannot be built here."""
    try:
        return preload_library()
    except FaultUnavailable as error:
        pytest.skip(str(error))


@pytest.fixture
def faults(tmp_path):
    """The switches and counters that the test shares with the shim."""
    return ServerFaults(tmp_path / "n1.faults")


@pytest.fixture
def run(library, faults, tmp_path):
    """Runs a few lines with the library and a data directory. Returns the values passed to ``say``."""
    (tmp_path / "data").mkdir()
    (tmp_path / "database").mkdir()

    def run(lines):
        environment = {**os.environ, **faults.environment(library, tmp_path / "data")}
        done = subprocess.run(
            [sys.executable, "-c", PRELUDE + lines, str(tmp_path / "data")],
            env=environment,
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout)

    return run


SYNCS = "fd = file('f'); say(*[attempt(sync, fd) for sync in (os.fsync, os.fdatasync, os.fsync)])"


def test_without_a_fault_nothing_changes(run, faults):
    faults.sync_errors(1)
    faults.sync_delay_ms(3_600_000)
    faults.write_errors(1)
    faults.no_space(True)
    faults.clock_offset_s(1e6)
    faults.clear()  # takes back all of them
    results = run(
        "fd = file('f'); now = time.time()\n"
        "say(attempt(os.pwrite, fd, b'x' * 10, 5), attempt(os.posix_fallocate, fd, 0, 99), attempt(os.write, fd, b'y'),"
        " attempt(os.fsync, fd), os.fstat(fd).st_size, now, os.getpid())"
    )
    assert results[:5] == ["done", "done", "done", "done", 99]
    assert abs(results[5] - time.time()) < 60
    assert faults.loaded_pid == results[6]
    assert (faults.syncs, faults.syncs_failed, faults.writes_refused) == (1, 0, 0)


def test_syncs_and_writes_fail_the_requested_number_of_times(run, faults):
    faults.sync_errors(2)
    assert run(SYNCS) == ["EIO", "EIO", "done"]
    assert (faults.syncs, faults.syncs_failed, faults.syncs_at_failure) == (3, 2, 2)
    faults.sync_errors(1, errno.ENOSPC)
    assert run(SYNCS) == ["ENOSPC", "done", "done"]
    assert faults.syncs_at_failure == 4
    faults.sync_errors(1)
    assert run("fd = os.open(folder, os.O_RDONLY); say(attempt(os.fsync, fd))") == ["EIO"], "a directory, too"
    faults.write_errors(1)
    assert run("fd = file('f'); say(*[attempt(os.pwrite, fd, b'x', 0) for _ in '12'])") == ["EIO", "done"]


def test_only_the_data_directory_is_affected(run, faults):
    """Pipes and directories with a similar name are not affected."""
    faults.sync_errors(5)
    faults.no_space(True)
    faults.write_errors(5)
    results = run("fd = file('f', folder + 'base'); say(attempt(os.write, fd, b'x'), attempt(os.fsync, fd))")
    assert results == ["done", "done"]
    assert (faults.syncs, faults.writes_refused) == (0, 0)


def test_no_space_fails_all_writes_or_only_those_that_grow_a_file(run, faults, tmp_path):
    faults.no_space(True)
    results = run(
        "fd = file('f')\n"
        "say(attempt(os.pwrite, fd, b'x', 0), attempt(os.write, fd, b'x'), attempt(os.posix_fallocate, fd, 0, 9),"
        " attempt(os.fsync, fd), os.fstat(fd).st_size)"
    )
    assert results == ["ENOSPC", "ENOSPC", "ENOSPC", "done", 0]
    assert faults.writes_refused == 3
    (tmp_path / "data" / "f").write_bytes(bytes(100))
    faults.no_space(True, growth_only=True)
    lines = (
        "fd = file('f')\n"
        "say(attempt(os.pwrite, fd, b'x' * 50, 50), attempt(os.pwrite, fd, b'x' * 51, 50),"
        " attempt(os.posix_fallocate, fd, 0, 101))"
    )
    assert run(lines) == ["done", "ENOSPC", "ENOSPC"]
    faults.no_space(False)
    assert run(lines) == ["done", "done", "done"]


def test_a_sync_delay_slows_down_a_sync(run, faults):
    faults.sync_delay_ms(300)
    (took_s,) = run(
        "fd = file('f'); begin = time.monotonic(); os.fdatasync(fd); say(time.monotonic() - begin)"
    )
    assert took_s >= 0.3
    assert faults.syncs_delayed == 1


def test_clearing_the_delay_releases_a_waiting_sync(library, faults, tmp_path):
    (tmp_path / "data").mkdir()
    faults.sync_delay_ms(3_600_000)
    lines = PRELUDE + "fd = file('f'); os.fsync(fd); say('synced')"
    command = [sys.executable, "-c", lines, str(tmp_path / "data")]
    environment = {**os.environ, **faults.environment(library, tmp_path / "data")}
    with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE) as process:
        while not faults.syncs_delayed:
            assert process.poll() is None
            time.sleep(0.01)
        faults.clear()
        assert process.communicate(timeout=60)[0] == b'["synced"]\n'


@pytest.mark.parametrize("offset_s", [3600.5, -3600.5])
def test_wall_clock_is_off_and_the_monotonic_one_is_not(run, faults, offset_s):
    faults.clock_offset_s(offset_s)
    wall, coarse, monotonic = run(
        "say(time.time(), time.clock_gettime(5), time.monotonic())"  # 5 is CLOCK_REALTIME_COARSE
    )
    assert abs(wall - time.time() - offset_s) < 60
    assert abs(coarse - wall) < 1
    assert abs(monotonic - time.monotonic()) < 60
    assert faults.clocks_shifted >= 2


def test_waits_with_a_wall_clock_deadline_end_on_time_despite_an_offset(run, faults):
    """gRPC's core waits with sem_timedwait and a futex. A change of the clock must not block it."""
    faults.clock_offset_s(3600)
    lines = """
import ctypes
class Moment(ctypes.Structure):
    _fields_ = [("seconds", ctypes.c_long), ("nanoseconds", ctypes.c_long)]
libc = ctypes.CDLL(None, use_errno=True)
def soon():
    until = time.time() + 0.2
    return Moment(int(until), int(until % 1 * 1e9))
def took(wait):
    begin = time.monotonic()
    wait()
    return time.monotonic() - begin
semaphore = ctypes.create_string_buffer(64)
libc.sem_init(semaphore, 0, 0)
condition, mutex = ctypes.create_string_buffer(64), ctypes.create_string_buffer(64)
libc.pthread_cond_init(condition, None)
libc.pthread_mutex_init(mutex, None)
libc.pthread_mutex_lock(mutex)
word = ctypes.c_int(0)
FUTEX = {"x86_64": 202, "aarch64": 98}[os.uname().machine]
BITSET, CLOCK_REALTIME = 9 | 128, 256
def futex():
    until = soon()
    libc.syscall(ctypes.c_long(FUTEX), ctypes.byref(word), ctypes.c_long(BITSET | CLOCK_REALTIME), ctypes.c_long(0),
                 ctypes.byref(until), None, ctypes.c_long(0xFFFFFFFF))
say(took(lambda: libc.sem_timedwait(semaphore, ctypes.byref(soon()))),
    took(lambda: libc.pthread_cond_timedwait(condition, mutex, ctypes.byref(soon()))),
    took(futex))
"""
    assert all(0.1 < took_s < 30 for took_s in run(lines))


def test_a_process_without_the_library_is_detected(faults):
    with pytest.raises(LocalClusterError, match=f"process {os.getpid()} has not loaded the shim"):
        faults.check_loaded(os.getpid())
    faults.close()
    faults.close()


def test_python_and_c_agree_on_the_layout_of_the_shared_file():
    source = shim.SOURCE.read_text(encoding="utf-8")
    places = {name: int(place) for name, place in re.findall(r"^\s+([A-Z_]+) = (\d+),", source, re.MULTILINE)}
    assert len(places) == 15
    assert all(getattr(shim, name) == place for name, place in places.items())
    assert f"{shim.MAGIC_VALUE:#x}" in source


def test_library_is_compiled_once(tmp_path, monkeypatch, library):
    """The second call finds the cached library, although PATH has no compiler."""
    assert library.parent == cache_directory()
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    compiled = preload_library()
    assert compiled.parent == tmp_path / "paxos-rsm"
    assert [path.name for path in compiled.parent.iterdir()] == [compiled.name]
    monkeypatch.setenv("PATH", "")
    assert preload_library() == compiled


def test_a_missing_requirement_is_reported(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    (tmp_path / "cc").write_text("#!/bin/sh\necho 'stdio.h: no such file' >&2\nexit 1\n")
    (tmp_path / "cc").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(FaultUnavailable, match=r"cannot compile shim\.c: stdio\.h: no such file"):
        preload_library()
    monkeypatch.setenv("PATH", "")
    with pytest.raises(FaultUnavailable, match="needs a C compiler"):
        preload_library()
    monkeypatch.setattr(sys, "platform", "darwin")
    with pytest.raises(FaultUnavailable, match="needs Linux"):
        preload_library()
