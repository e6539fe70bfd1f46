"""Each system has another clock that continues during sleep. The tests play the clocks of these systems."""

import runpy
import sys
import time

import pytest

from paxos_rsm.util.os import steady_clock


@pytest.mark.parametrize(
    ("platform", "clocks", "read", "is_steady"),
    [
        ("linux", ["CLOCK_MONOTONIC_RAW", "CLOCK_BOOTTIME"], "CLOCK_BOOTTIME", True),
        ("darwin", ["CLOCK_MONOTONIC_RAW"], "CLOCK_MONOTONIC_RAW", True),
        ("win32", [], "monotonic", True),
        ("sunos5", ["CLOCK_MONOTONIC_RAW"], "monotonic", False),
    ],
)
def test_each_platform_uses_its_clock_that_continues_during_sleep(
    monkeypatch, platform, clocks, read, is_steady
):
    """The fake clocks return their own names, so the result shows which one was read."""
    with monkeypatch.context() as patch:
        patch.setattr(sys, "platform", platform)
        patch.delattr(time, "CLOCK_BOOTTIME", raising=False)
        for name in clocks:
            patch.setattr(time, name, name, raising=False)
        patch.setattr(time, "clock_gettime", lambda clock: clock)
        patch.setattr(time, "monotonic", lambda: "monotonic")
        module = runpy.run_path(steady_clock.__file__)
        found = module["steady_s"](), module["HAS_STEADY_CLOCK"]
    assert found == (read, is_steady)
