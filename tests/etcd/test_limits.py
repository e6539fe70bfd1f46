"""A full store and automatic compaction, as etcdctl sees them on three of our servers.

After an alarm, users of etcd make room and disarm it. This works here, too, although the alarm ends by itself.
"""

from collections.abc import Callable, Iterator

import pytest

from paxos_rsm.testing.local.cluster import LocalCluster
from tests.etcd.etcdctl import Etcdctl, etcdctl_at
from tests.integration.raw import Calls
from tests.integration.waiting import eventually

QUOTA_BYTES = 100_000
VALUE = "v" * 5_000


@pytest.fixture(scope="module")
def small() -> Iterator[LocalCluster]:
    """Three servers with a quota that keep only the history of the last two seconds."""
    options: dict[str, str | int] = {"quota-backend-bytes": QUOTA_BYTES, "auto-compaction-retention": "2s"}
    with LocalCluster(3, options=options) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def ctl(small: LocalCluster) -> Etcdctl:
    """etcdctl for the small cluster, once its quota is in force."""
    # The first leader sets the quota with its first command. Earlier writes are not limited.
    eventually(lambda: quotas(small) == [QUOTA_BYTES] * 3, "the quota is set")
    return etcdctl_at(*small.endpoints)


def quotas(cluster: LocalCluster) -> list[int]:
    """Returns the quota that each server reports."""
    found = []
    for endpoint in cluster.endpoints:
        with Calls(endpoint) as calls:
            found.append(calls.ask("Maintenance/Status").dbSizeQuota)
    return found


def ids(ctl: Etcdctl) -> list[int]:
    """Returns the member IDs."""
    return sorted(member["ID"] for member in ctl.json("member", "list")["members"])


def fill(ctl: Etcdctl, prefix: str) -> int:
    """Puts until a put is refused. Returns the number of successful ones."""
    for number in range(2 * QUOTA_BYTES // len(VALUE)):
        result = ctl.run("put", f"{prefix}/{number}", VALUE)
        if result.code:
            assert result.err.splitlines()[-1] == "Error: etcdserver: mvcc: database space exceeded"
            return number
    raise AssertionError("no put was refused")


def test_a_full_store_raises_an_alarm_that_ends_when_space_is_freed(
    ctl: Etcdctl, small: LocalCluster, tell: Callable[[str], None]
) -> None:
    ctl("put", "first", "x")
    taken = fill(ctl, "a")
    tell(f"a quota of {QUOTA_BYTES} bytes takes {taken} values of {len(VALUE)} bytes")
    # Allows 400 bytes of overhead for each key.
    assert QUOTA_BYTES // (len(VALUE) + 400) - 1 <= taken <= QUOTA_BYTES // len(VALUE) + 1
    alarms = sorted(line.split() for line in ctl("alarm", "list"))  # the spaces depend on its version
    assert alarms == sorted([f"memberID:{each}", "alarm:NOSPACE"] for each in ids(ctl))
    for status in ctl.json("endpoint", "status"):
        assert sorted(each.split() for each in status["Status"]["errors"]) == alarms
        assert status["Status"]["dbSizeInUse"] >= QUOTA_BYTES
    # Reads still work, and so do deletions.
    assert ctl("get", "first", "--print-value-only") == ["x"]
    leader = small.wait_for_leader()
    small[leader].kill()
    small.wait_for_leader()
    result = ctl.run("put", "more", "x")
    assert "database space exceeded" in result.err, "another leader refuses it too"
    small.start()
    assert ctl("alarm", "disarm") == []
    assert ctl("alarm", "list"), "the alarm stays until there is space"
    assert ctl("del", "a/", "--prefix") == [str(taken)]
    # The compaction is automatic.
    eventually(lambda: ctl("alarm", "list") == [], "the alarm ends")
    ctl("put", "more", "y")
    assert ctl("get", "more", "--print-value-only") == ["y"]
    assert not any(each["Status"].get("errors") for each in ctl.json("endpoint", "status"))


def test_old_revisions_are_compacted_by_the_leader_and_by_the_next_one(
    ctl: Etcdctl, small: LocalCluster
) -> None:
    for _ in range(2):
        revision = ctl.json("put", "k", "1")["header"]["revision"]
        ctl("put", "k", "2")

        def compacted(revision: int = revision) -> bool:
            result = ctl.run("get", "k", "--rev", str(revision))
            return result.code != 0 and "required revision has been compacted" in result.err

        assert not compacted()
        ctl("put", "k", "3")
        eventually(compacted, "the leader compacts")
        small[small.wait_for_leader()].restart()
        small.start()


def test_a_quota_is_changed_by_starting_the_servers_with_another(ctl: Etcdctl, small: LocalCluster) -> None:
    fill(ctl, "b")
    small.terminate()
    for server in small:
        server.flags[server.flags.index("--quota-backend-bytes") + 1] = "-1"
    small.start()
    eventually(lambda: ctl.run("put", "more", VALUE).code == 0, "the quota goes")
    assert ctl("alarm", "list") == []
