"""A server under a memory limit is filled until it refuses writes, then restarts and serves."""

import platform

import pytest

from benchmarks.full_store import measure
from tests.support.forms import long_only

pytestmark = pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="needs Linux with glibc")


@pytest.mark.slow
def test_a_server_with_256_mib_stores_30_mib_and_stays_well_below_its_limit():
    # The interpreter takes about 45 MiB.
    steps = measure(["--limit-mib", "256", "--log-mib", "1", "--settle-s", "0"])
    assert steps["fill"].store_mib == steps["fill again"].store_mib == 30
    assert max(step.peak_mib for step in steps.values()) < 110


@long_only
def test_a_server_with_2_gib_needs_less_than_twice_its_data_and_frees_memory_after_a_compaction():
    steps = measure(["--limit-mib", "2048"])
    full, compacted = steps["fill"], steps["compact"]
    assert full.store_mib >= 729
    assert max(step.peak_mib for step in steps.values()) < 2 * full.store_mib
    assert compacted.end_mib < 0.7 * compacted.peak_mib
