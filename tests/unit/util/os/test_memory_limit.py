"""The memory limit under the layouts of cgroups that hosts and containers have."""

import os

import pytest

from paxos_rsm.util.os import memory_limit

MACHINE = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
V1 = "5:cpu,cpuacct:/other\n4:memory:/a/b\n0::/\n"
V1_UNLIMITED = 2**63 - 4096

LAYOUTS = {
    "macOS": (None, {}, MACHINE),
    "no limit": ("0::/a\n", {"a/memory.max": "max"}, MACHINE),
    "above the machine": ("0::/a\n", {"a/memory.max": 2 * MACHINE}, MACHINE),
    "container": ("0::/\n", {"memory.max": 700}, 700),
    "parent is lower": (
        "0::/a/b/c\n",
        {"a/memory.max": 500, "a/b/memory.max": "max", "a/b/c/memory.max": 900},
        500,
    ),
    "sibling is lower": ("0::/a/b\n", {"a/b/memory.max": 900, "a/c/memory.max": 5}, 900),
    "throttled": ("0::/a:b\n", {"a:b/memory.max": 900, "a:b/memory.high": 800}, 800),
    "v1 without a limit": (V1, {"memory/a/b/memory.limit_in_bytes": V1_UNLIMITED}, MACHINE),
    "v1 parent": (
        V1,
        {"memory/a/b/memory.limit_in_bytes": V1_UNLIMITED, "memory/a/memory.limit_in_bytes": 600},
        600,
    ),
    "v1 container": (V1, {"memory/memory.limit_in_bytes": 400}, 400),
    "v1 hidden parent": (
        V1,
        {"memory/memory.stat": "rss 1\nhierarchical_memory_limit 300\ntotal_rss 2"},
        300,
    ),
    "nonsense": ("what\n0::/a\n", {"a/memory.max": "1 G", "a/memory.high/directory": 1}, MACHINE),
}


@pytest.mark.parametrize(("groups", "files", "expected"), LAYOUTS.values(), ids=LAYOUTS)
def test_the_lowest_limit_counts(tmp_path, monkeypatch, groups, files, expected):
    """``groups`` is the text of /proc/self/cgroup, and ``files`` are below /sys/fs/cgroup."""
    monkeypatch.setattr(memory_limit, "ROOT", tmp_path)
    texts = {f"sys/fs/cgroup/{name}": f"{text}\n" for name, text in files.items()}
    for name, text in (texts | ({"proc/self/cgroup": groups} if groups else {})).items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text, encoding="ascii")
    assert memory_limit.memory_limit_bytes() == expected
