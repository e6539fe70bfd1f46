"""Writes the archives of the museum.

In an archive, ``NAME.txt`` describes a whole state, ``NAME.json`` is its dump, ``NAME.db`` is a backup, and a folder
has the data directories of a cluster.
"""

import tempfile
from pathlib import Path

from paxos_rsm.services.machine.snapshots import split_snapshot
from paxos_rsm.testing import LocalCluster
from paxos_rsm.testing.inspection.saved_state import read_backup_at
from paxos_rsm.testing.local.cluster import LocalServer
from paxos_rsm.v1.servicer_pb2 import ServiceTerms
from tests.compatibility.declared.museum import VERSION_1, VERSION_2, call
from tests.compatibility.servers import continued, pack, servers
from tests.integration.command_line import ask, printed
from tests.integration.waiting import TIMEOUT_S, eventually, status_now, status_of

DECLARED_ARCHIVE = "service-declared.tar.xz"
PAUSED_ARCHIVE = "service-paused.tar.xz"
PAUSE_TIMEOUT_MS = 3_600_000


def record_declared(folder: Path) -> None:
    """Records one server three times: version 1 after a crash and after a stop, and version 2 after a crash."""
    with tempfile.TemporaryDirectory() as name:
        data = Path(name)
        with servers(data / "version-1", machine=VERSION_1) as cluster:
            call(cluster.endpoints, "Open")
            visit_around_snapshot(cluster, "ann", "bob")
            write_state(cluster, data / "version-1")
        with continued(data / "version-1", data / "stopped", VERSION_1) as cluster:
            printed(cluster, "snapshot", "save", f"{data}/version-1.db")
            assert cluster.terminate(TIMEOUT_S) == {"n1": 0}
        with continued(data / "stopped", data / "version-2", VERSION_2) as cluster:
            write_description(cluster["n1"].endpoint, data / "migrated")
            visit_around_snapshot(cluster, "cat", "dan")
            write_state(cluster, data / "version-2")
            printed(cluster, "snapshot", "save", f"{data}/version-2.db")
        pack(data, folder / DECLARED_ARCHIVE)


def record_paused(folder: Path) -> None:
    """Writes a backup and the data of three members, which are killed in a pause. Only n1 has run version 2."""
    with tempfile.TemporaryDirectory() as name:
        data = Path(name)
        with servers(data / "paused", 3, VERSION_1, {"pause-timeout-ms": PAUSE_TIMEOUT_MS}) as cluster:
            upgraded, earlier, _ = cluster
            call(cluster.endpoints, "Open")
            visit_around_snapshot(cluster, "ann", "bob")
            assert upgraded.terminate(TIMEOUT_S) == 0
            upgraded.flags[upgraded.flags.index(VERSION_1)] = VERSION_2
            upgraded.start()
            for server in cluster:
                snapshot_in_pause(cluster, server)
            write_description(earlier.endpoint, data / "version-1")
            write_description(upgraded.endpoint, data / "migrated")
            printed(cluster, "snapshot", "save", f"{data}/paused.db")
        head, _ = split_snapshot(read_backup_at(data / "paused.db").slices)
        assert ServiceTerms.FromString(head.terms).paused, "the backup must be from the pause"
        pack(data, folder / PAUSED_ARCHIVE)


def visit_around_snapshot(cluster: LocalCluster, in_snapshot: str, in_log: str) -> None:
    call(cluster.endpoints, "Visit", in_snapshot)
    eventually(lambda: not any(status_now(each).upgrade_is_unsaved for each in cluster), "snapshots")
    printed(cluster, "snapshot", "take")
    call(cluster.endpoints, "Visit", in_log)
    statuses = map(status_now, cluster)
    assert any(0 < each.snapshot_slot < each.applied_slot for each in statuses), (
        "a call must be only in the log"
    )


def snapshot_in_pause(cluster: LocalCluster, server: LocalServer) -> None:
    def paused_slot():
        status = status_of(server)
        return status and status.pause_remaining_ms and status.applied_slot

    slot = eventually(paused_slot, f"pause at {server.name}")
    printed(cluster, "snapshot", "take", "--endpoints", server.endpoint)
    assert status_now(server).snapshot_slot >= slot, "the snapshot must be from the pause"


def dump_of(cluster: LocalCluster) -> bytes:
    done = ask(cluster, "state")
    assert done.returncode == 0, done.stderr.decode()
    return done.stdout


def write_state(cluster: LocalCluster, path: Path) -> None:
    write_description(cluster["n1"].endpoint, path)
    path.with_suffix(".json").write_bytes(dump_of(cluster))


def write_description(endpoint: str, path: Path) -> None:
    path.with_suffix(".txt").write_text("\n".join(call(endpoint, "Describe")) + "\n")
