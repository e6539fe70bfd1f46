"""Two versions of etcdctl with a real server. ``make test-etcd`` tests many more commands with one version."""

import asyncio
from collections.abc import Iterator
from pathlib import Path

import pytest

from paxos_rsm import Client
from paxos_rsm.testing.local.cluster import LocalCluster
from tests.etcd.etcdctl import Etcdctl
from tests.integration.waiting import eventually
from tests.interop.programs import command, etcdctl35
from tests.interop.proxies import PROXIES, proxy_to

VALUE_BYTES = 1_400_000
KEYS = 12
USERS = (
    "user add root:secret",
    "user grant-role root root",
    "user add ann:hers",
    "role add a",
    "role grant-permission a readwrite a",
    "user grant-role ann a",
)


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    """A single server."""
    with LocalCluster(1) as cluster:
        yield cluster


def of_version(version: str, cluster: LocalCluster) -> Etcdctl:
    """Returns etcdctl 3.4 or 3.5 for the cluster."""
    return Etcdctl(command("etcdctl") if version == "3.4" else etcdctl35(), cluster.endpoints)


def use(etcdctl: Etcdctl, name: str, folder: Path) -> None:
    """Writes, watches, reads, keeps a lease alive and saves a snapshot. All keys begin with ``name``."""
    value = "v" * VALUE_BYTES
    with etcdctl.start("watch", name, "--prefix", "--rev", "1") as watch:
        for number in range(KEYS):
            etcdctl("put", f"{name}/{number}", stdin=value)
        for number in range(KEYS):
            assert watch.lines(3) == ["PUT", f"{name}/{number}", value]
        assert watch.interrupt() != 1
    # a response of 16 MB
    assert etcdctl("get", name, "--prefix", "--print-value-only").count(value) == KEYS
    lease = etcdctl.json("lease", "grant", "60")["ID"]
    with etcdctl.start("lease", "keep-alive", f"{lease:x}") as keeping:
        assert "keepalived" in keeping.line()
    etcdctl("snapshot", "save", str(folder / "snapshot"))
    assert (folder / "snapshot").stat().st_size > 0


@pytest.mark.parametrize("version", ["3.4", "3.5"])
def test_etcdctl(version: str, cluster: LocalCluster, tmp_path: Path) -> None:
    etcdctl = of_version(version, cluster)
    assert etcdctl("version")[0].startswith(f"etcdctl version: {version}.")
    use(etcdctl, version, tmp_path)


@pytest.mark.parametrize("proxy", PROXIES)
async def test_etcdctl_behind_a_proxy(proxy: str, tmp_path: Path) -> None:
    """The proxy connects with TLS."""
    with LocalCluster(1, tls=True) as cluster:
        authority = cluster.certificates / "ca.crt"
        async with proxy_to(proxy, cluster["n1"].client_port, authority, tmp_path) as port:
            etcdctl = Etcdctl(command("etcdctl"), [f"127.0.0.1:{port}"])
            await asyncio.to_thread(use, etcdctl, proxy, tmp_path)


@pytest.mark.parametrize("version", ["3.4", "3.5"])
def test_a_watch_with_a_password_outlives_every_server(version: str) -> None:
    """The watch continues when access control is enabled, and when each server restarts."""
    with LocalCluster(3, options={"bcrypt-cost": 4}) as cluster:
        etcdctl = of_version(version, cluster)
        for line in USERS:
            etcdctl(*line.split())
        with etcdctl.start("--user", "ann:hers", "watch", "a") as watch:

            def check(value: str) -> None:
                etcdctl("--user", "ann:hers", "put", "a", value)
                assert watch.lines(3) == ["PUT", "a", value]

            eventually(lambda: watched(cluster), "watch")
            check("open")
            etcdctl("auth", "enable")
            check("with users")
            for server in cluster:
                server.restart()
                cluster.wait_for_leader(everyone=True)
                check(f"after the restart of {server.name}")


def watched(cluster: LocalCluster) -> bool:
    """Whether any server has a watch."""
    with Client(cluster.endpoints) as kv:
        return any(member.watches for member in kv.overview().servers)
