"""Disks that fail, fill up or stall, under real servers.

The faults need a C compiler, for a preloaded library (``paxos_rsm.testing.local.shim``). Full disks are small tmpfs
mounts and need root. Without these the tests are skipped.
"""

import asyncio
import time

import pytest

from paxos_rsm import AsyncClient
from paxos_rsm.testing import FaultUnavailable
from tests.integration.clients import DEADLINE_S, at_each_server, check_written, client_at, writer
from tests.integration.load import PAUSE_S, Load
from tests.integration.processes import check_one_sentence, ended_server
from tests.integration.raw import Calls
from tests.integration.waiting import eventually, leader_among, same_state, status_now
from tests.support.forms import long_only

SETTLED = 50
SEGMENT_BYTES = 8 << 20
"""Segment size on the small disks. A server notices a full disk only when it needs the next segment."""
DISK_BYTES = 64 << 20
LARGE_DISK_BYTES = 256 << 20
VALUE_BYTES = 1 << 20
STALL_MS = 5_000
"""Added to each sync. This is much more than the election time-out."""


def cluster_or_skip(new_cluster, **options):
    """Starts a cluster. Skips the test if the machine does not support the fault."""
    try:
        cluster = new_cluster(**options)
        cluster.start()
    except FaultUnavailable as error:
        pytest.skip(str(error))
    for server in cluster:
        if options.get("shim"):
            server.faults.check_loaded(server.pid)
    return cluster


@pytest.fixture(scope="module")
def _shimmed(new_shared_cluster):
    return cluster_or_skip(new_shared_cluster, shim=True)


@pytest.fixture
def shimmed(_shimmed):
    """Three running servers whose disks and clocks have no fault yet."""
    _shimmed.start()
    yield _shimmed
    for server in _shimmed:
        server.faults.clear()


def check_all(cluster, load, names):
    """Checks that every server has all acknowledged writes, and that all states are equal."""
    eventually(lambda: same_state(cluster), "equal states")
    for server in cluster:
        asyncio.run(check_written(server.endpoint, {name: load.of(name) for name in names}))


def check_leader_ends(cluster, case, fault, sentence, recover):
    """Causes a fault under load that must stop the leader with this message. The other two continue.

    Then ``recover`` removes the fault, and the server starts again without losing data. Returns a line about the
    outage.
    """
    failing = cluster[cluster.wait_for_leader(everyone=True)]
    others = [server for server in cluster if server is not failing]
    before = failing.log()
    workers = {f"{case}-{name}": writer(f"{case}-{name}", at) for name, at in at_each_server(cluster).items()}
    with Load(*workers.values()) as load:
        load.wait_for(1, *workers)
        load.pause_s = 0
        load.wait_for(SETTLED)
        failed_at = time.monotonic()
        fault(failing)
        check_end(failing, before, sentence)
        load.wait_for(SETTLED, *(f"{case}-{server.name}" for server in others))
        gap_s = load.longest_gap_s(failed_at)
        load.pause_s = PAUSE_S
        eventually(lambda: leader_among(others), "leader of the other two")
        for server in others:
            with client_at(server.endpoint) as client:
                client.put(f"{case}/{server.name}", "written")
                assert client.get(f"{case}/{server.name}").value == b"written"
        recover(failing)
        failing.start()
        load.wait_for(1, *workers)
    check_all(cluster, load, list(workers))
    return f"longest gap between acknowledged writes {gap_s * 1000:.0f} ms"


def check_end(server, log_before, sentence):
    """Checks that a server has ended by itself, with this message about its directory."""
    message = check_one_sentence(ended_server(server, log_before))
    assert sentence in message
    assert str(server.data_dir) in message


async def fill_log(endpoints, is_enough):
    """Writes large values until there are enough."""
    async with AsyncClient(endpoints, timeout_s=DEADLINE_S) as client:
        while not is_enough():
            await asyncio.gather(*(client.put(f"filler/{n}", bytes(VALUE_BYTES)) for n in range(4)))


def test_a_sync_that_fails_once_ends_the_leader(shimmed, tell):
    """The leader stops at the first error, without another sync. After its next start the log is complete."""

    def check_never_tried_again(failing):
        assert failing.faults.syncs_failed == 1
        assert failing.faults.syncs == failing.faults.syncs_at_failure, (
            "a sync was begun after one had failed"
        )

    gap = check_leader_ends(
        shimmed,
        "sync-error",
        lambda failing: failing.faults.sync_errors(1),
        "an I/O error while syncing the log",
        check_never_tried_again,
    )
    tell(f"sync error on the leader: {gap}")


def check_waits_for_space(cluster, fill, free):
    """Fills the disk of the leader under load. Returns a line about the outage.

    The other two continue. The full server still serves what they have written, and needs no restart.
    """
    full = cluster[cluster.wait_for_leader(everyone=True)]
    process, before = full.pid, full.log()
    others = [server for server in cluster if server is not full]
    workers = {f"full-{name}": writer(f"full-{name}", at) for name, at in at_each_server(cluster).items()}
    with Load(*workers.values()) as load:
        load.wait_for(1, *workers)
        begun_at = time.monotonic()
        fill(full, others, lambda: "no space left" in full.log().removeprefix(before))
        load.wait_for(5, *workers)
        gap_s = load.longest_gap_s(begun_at)
        eventually(lambda: leader_among(others), "leader of the other two")
        with client_at(others[0].endpoint) as client:
            client.put("written", "while it is full")
        with client_at(full.endpoint) as client:
            assert client.get("written").value == b"while it is full"
            problems = [problem.text for problem in client.overview().problems]
            assert f"the disk of {full.name} is full, so it neither votes nor leads" in problems
        assert any("no space left" in error for error in errors_of(full))
        free(full)
        eventually(lambda: not errors_of(full), "it goes on")
        load.wait_for(1, *workers)
    assert full.pid == process
    check_all(cluster, load, list(workers))
    return f"longest gap between acknowledged writes {gap_s * 1000:.0f} ms"


def test_a_leader_with_a_full_disk_steps_down_and_recovers_when_space_is_freed(new_cluster, tell):
    """A real full disk (tmpfs). First the preallocated segment fills up, then the log cannot grow."""

    def fill(full, others, is_noticed):
        full.fill_disk()
        asyncio.run(fill_log([server.endpoint for server in others], is_noticed))

    options = {"log-segment-bytes": SEGMENT_BYTES}
    cluster = cluster_or_skip(new_cluster, disk_bytes=DISK_BYTES, options=options)
    gap = check_waits_for_space(cluster, fill, lambda full: full.free_disk())
    tell(f"full disk under the leader's log: {gap}")


def test_a_server_also_recovers_from_a_full_copy_on_write_disk(shimmed, tell):
    """File systems such as btrfs and ZFS have no space for any write then, not even into a preallocated segment."""

    def fill(full, _others, is_noticed):
        full.faults.no_space(True)
        eventually(is_noticed, "full disk")

    gap = check_waits_for_space(shimmed, fill, lambda full: full.faults.no_space(False))
    tell(f"full disk that copies on write: {gap}")


@long_only
def test_a_server_whose_disk_stays_full_stops_before_its_memory_is_full_too(new_cluster):
    cluster = cluster_or_skip(
        new_cluster, disk_bytes=LARGE_DISK_BYTES, options={"log-segment-bytes": SEGMENT_BYTES}
    )
    leader = cluster.wait_for_leader(everyone=True)
    full, other = (server for server in cluster if server.name != leader)
    before = full.log()
    full.fill_disk()
    asyncio.run(fill_log([cluster[leader].endpoint, other.endpoint], lambda: not full.running))
    check_end(full, before, "no space left")
    full.free_disk()
    full.start()
    eventually(lambda: same_state(cluster), "equal states")


def errors_of(server):
    """Returns the errors in the server's status."""
    with Calls(server.endpoint) as calls:
        return list(calls.ask("Maintenance/Status").errors)


def test_a_leader_whose_disk_stalls_does_not_block_writes(shimmed, tell):
    """Each sync of the leader takes STALL_MS longer. Writes continue, under this leader or another."""
    leader = shimmed[shimmed.wait_for_leader(everyone=True)]
    workers = {f"stall-{STALL_MS}-{name}": at for name, at in at_each_server(shimmed).items()}
    with Load(*(writer(name, at) for name, at in workers.items())) as load:
        load.wait_for(SETTLED)
        stalled_at = time.monotonic()
        delayed = leader.faults.syncs_delayed
        leader.faults.sync_delay_ms(STALL_MS)
        eventually(lambda: leader.faults.syncs_delayed > delayed, "sync that stalls")
        until = time.monotonic() + 1.2 * STALL_MS / 1000
        while time.monotonic() < until:
            load.wait_for(5, *workers)
        gaps_ms = {name: load.longest_gap_s(stalled_at, name) * 1000 for name in workers}
        role = status_now(leader).role
        leader.faults.clear()
        load.wait_for(1, *workers)
    worst = max(gaps_ms.values())
    tell(
        f"leader whose syncs take {STALL_MS / 1000:g} s: longest gap of any server's clients {worst:.0f} ms, "
        f"it is {role} after {1.2 * STALL_MS / 1000:.1f} s"
    )
    assert worst < STALL_MS, f"clients had to wait for one slow disk: {gaps_ms}"
    check_all(shimmed, load, list(workers))
