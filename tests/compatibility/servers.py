"""Runs the servers whose data a release records."""

import shutil
import tarfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from paxos_rsm.testing import LocalCluster
from tests.integration.command_line import restore
from tests.integration.upgrades.older_clusters import in_utc, started

SMALL = {"log-segment-bytes": 64 << 10}


@contextmanager
def servers(
    folder: Path,
    size: int = 1,
    machine: str | None = None,
    options: dict[str, int] | None = None,
    backup: Path | None = None,
) -> Iterator[LocalCluster]:
    """Runs a cluster, and kills its servers at the end. Keeps their data directories, but not their output."""
    cluster = LocalCluster(size, directory=folder, machine=machine, options=SMALL | (options or {}))
    with closing(in_utc(cluster)):
        if backup:
            for server in cluster:
                restore(cluster, server, backup)
        cluster.start()
        yield cluster
    for server in cluster:
        server.log_path.unlink()
    flags = cluster["n1"].flags
    (folder / "initial-cluster").write_text(flags[flags.index("--initial-cluster") + 1])


@contextmanager
def continued(source: Path, folder: Path, machine: str) -> Iterator[LocalCluster]:
    """Like :func:`servers`, for one server that starts on a copy of ``source``."""
    shutil.copytree(source, folder)
    with closing(LocalCluster(1, directory=folder, machine=machine, options=SMALL)) as cluster:
        yield started(cluster)
    cluster["n1"].log_path.unlink()


def pack(data: Path, archive: Path) -> None:
    with tarfile.open(archive, "w:xz") as tar:
        tar.add(data, ".")
