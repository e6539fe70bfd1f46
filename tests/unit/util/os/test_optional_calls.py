"""The clock's synchronisation, and short time slices."""

import os
import re
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace

import pytest

from paxos_rsm.util.os import optional_calls


@pytest.fixture
def no_call_filter(monkeypatch):
    """The tests may run in a container, which has a filter."""
    monkeypatch.setattr(optional_calls, "_is_permitted", lambda _: True)


@pytest.mark.usefixtures("no_call_filter")
def test_clock_synchronisation_is_read_from_adjtimex_on_linux(monkeypatch):
    """adjtimex returns 0 if the clock is synchronised, 5 if it is not, and -1 on failure."""
    for platform, state, expected in (
        ("linux", 0, True),
        ("linux", 5, False),
        ("linux", -1, None),
        ("darwin", 0, None),
    ):
        monkeypatch.setattr(optional_calls.sys, "platform", platform)
        monkeypatch.setattr("ctypes.CDLL", lambda _, state=state: SimpleNamespace(adjtimex=lambda _: state))
        assert optional_calls.clock_is_synchronised() is expected, (platform, state)


def linux_release():
    """Returns the kernel's (major, minor) version, or (0, 0) on another system."""
    return tuple(map(int, re.findall(r"\d+", os.uname().release)[:2])) if sys.platform == "linux" else (0, 0)


@pytest.mark.skipif(linux_release() < (6, 12), reason="the scheduler has one time slice for all")
@pytest.mark.skipif(
    not os.path.exists("/proc/thread-self/sched"), reason="the kernel does not show time slices"
)
@pytest.mark.usefixtures("no_call_filter")
def test_threads_of_a_server_get_short_time_slices_and_keep_their_priority(monkeypatch):
    def scheduling():
        said = Path("/proc/thread-self/sched").read_text()
        return dict(re.findall(r"^(policy|prio|se\.slice) +: +(\d+)$", said, re.M))

    def shorten():
        os.nice(3)
        before = scheduling()
        optional_calls.shorten_time_slices()
        with ThreadPoolExecutor(1) as later:
            return before, scheduling(), later.submit(scheduling).result()

    with ThreadPoolExecutor(1) as thread:
        before, after, inherited = thread.submit(shorten).result()
    assert after == inherited == before | {"se.slice": "100000"}

    monkeypatch.setattr(os, "sched_getscheduler", lambda _: os.SCHED_BATCH)
    monkeypatch.setattr("ctypes.CDLL", None)
    optional_calls.shorten_time_slices()  # leaves another policy as it is
