"""The memory and the file descriptors of a process, on Linux and as on macOS."""

import os
import resource

from paxos_rsm.util.os import resources


def test_memory_is_reported_in_bytes_on_every_platform(monkeypatch):
    """Without /proc, the peak from getrusage is used. Linux counts it in KiB, and macOS in bytes."""
    measured = resources.memory_bytes()
    assert 0 < measured < os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")

    def missing(*_):
        raise FileNotFoundError

    monkeypatch.setattr("builtins.open", missing)
    highest = resources.memory_bytes()
    assert highest > measured // 2
    monkeypatch.setattr("sys.platform", "darwin")
    assert resources.memory_bytes() <= highest // 512


def test_the_limit_of_descriptors_is_raised_as_far_as_the_system_lets_it(monkeypatch):
    limits = [256, resource.RLIM_INFINITY]

    def set_as_on_macos(_which, wanted):
        if wanted[0] == resource.RLIM_INFINITY:
            raise ValueError("current limit exceeds maximum limit")
        limits[:] = wanted

    monkeypatch.setattr(resource, "getrlimit", lambda _which: tuple(limits))
    monkeypatch.setattr(resource, "setrlimit", set_as_on_macos)
    resources.raise_descriptor_limit()
    assert resources.descriptor_limit() == 10_240  # the fallback where an unlimited value is refused


def test_open_descriptors_are_counted(tmp_path):
    before = resources.open_descriptors()
    with open(tmp_path / "file", "w"):
        assert resources.open_descriptors() == before + 1
