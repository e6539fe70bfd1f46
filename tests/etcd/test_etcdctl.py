"""Runs etcdctl on three of our servers.

This file has commands that run for some time, and those for members. test_same_command.py compares the output of the
others with a real etcd. Tests that kill a server start it again.
"""

import itertools
import re
import threading
from collections.abc import Callable

import pytest

from paxos_rsm import Busy, Client
from paxos_rsm.testing.local.cluster import LocalCluster
from tests.etcd.etcdctl import Etcdctl, Running
from tests.integration.waiting import eventually


@pytest.fixture(autouse=True)
def all_up(cluster: LocalCluster) -> None:
    """Ensures that every test begins with three running servers that follow one leader."""
    cluster.start()


def events(running: Running, count: int) -> list[tuple[str, ...]]:
    """Reads events of a watch in the simple format: (PUT, key, value) or (DELETE, key)."""
    found: list[tuple[str, ...]] = []
    for _ in range(count):
        kind = running.line()
        lines = 2 if kind == "PUT" else 1
        found.append((kind, *running.lines(lines + (kind == "DELETE"))))
    return found


# ---- watch ---------------------------------------------------------------------------------------------------


def test_a_watch_outlives_the_leader(etcdctl: Etcdctl, cluster: LocalCluster) -> None:
    """The watch gets all events from before, during and after the change of the leader, once and in order."""
    written: list[str] = []
    enough = threading.Event()

    def write() -> None:
        for number in itertools.count():
            if enough.is_set():
                return
            if etcdctl.run("put", "wl/key", str(number)).code == 0:
                written.append(str(number))

    with etcdctl.start("watch", "wl/", "--prefix") as watch:
        assert watch.says_nothing(1.0)  # until the watch has started
        writer = threading.Thread(target=write)
        writer.start()
        try:
            seen = [events(watch, 1)[0][2] for _ in range(5)]
            killed = cluster.wait_for_leader()
            cluster[killed].kill()
            mark = len(written)
            while len(written) < mark + 10:
                seen.append(events(watch, 1)[0][2])
        finally:
            enough.set()
            writer.join()
        while seen[-1] != written[-1]:
            seen.append(events(watch, 1)[0][2])
    numbers = [int(each) for each in seen]
    assert numbers == sorted(set(numbers)), "an event came twice, or out of order"
    assert set(written) <= set(seen), "an event of an acknowledged write is missing"


# ---- leases --------------------------------------------------------------------------------------------------


def test_a_lease_ends_with_its_keys(etcdctl: Etcdctl) -> None:
    lease = etcdctl("lease", "grant", "2")[0].split()[1]
    with etcdctl.start("watch", "le/", "--prefix") as watch:
        assert watch.says_nothing(1.0)
        etcdctl("put", "le/a", "x", "--lease", lease)
        assert events(watch, 2) == [("PUT", "le/a", "x"), ("DELETE", "le/a", "")]
    assert etcdctl("lease", "timetolive", lease) == [f"lease {lease} already expired"]


def test_a_lease_is_kept_alive(etcdctl: Etcdctl, cluster: LocalCluster) -> None:
    """The lease survives the death of the leader and lasts longer than its initial time."""
    lease = etcdctl("lease", "grant", "3")[0].split()[1]
    etcdctl("put", "lk", "x", "--lease", lease)
    with etcdctl.start("lease", "keep-alive", lease) as keeper:
        assert keeper.line() == f"lease {lease} keepalived with TTL(3)"
        cluster[cluster.wait_for_leader()].kill()
        for _ in range(6):  # one keep-alive a second
            assert keeper.line() == f"lease {lease} keepalived with TTL(3)"
        assert etcdctl("get", "lk", "--print-value-only") == ["x"]
    etcdctl("lease", "revoke", lease)
    assert etcdctl("get", "lk") == []


# ---- locks and elections -------------------------------------------------------------------------------------


def test_locks_exclude_each_other(etcdctl: Etcdctl) -> None:
    with etcdctl.start("lock", "mutex") as first:
        key = first.line()
        assert re.fullmatch(r"mutex/[0-9a-f]+", key)
        with etcdctl.start("lock", "mutex") as second, etcdctl.start("lock", "mutex") as third:
            assert second.says_nothing(1.5)
            assert third.says_nothing(0.1)

            # When the holder leaves, exactly one of the two waiters gets the lock.
            assert first.interrupt() != 1
            waiting = [second, third]
            holder = next(each for each in itertools.cycle(waiting) if not each.says_nothing(0.2))
            other = waiting[1 - waiting.index(holder)]
            assert holder.line() != key
            assert other.says_nothing(1.0)
            holder.interrupt()
            assert other.line().startswith("mutex/")


def test_the_library_and_etcdctl_exclude_each_other(etcdctl: Etcdctl, cluster: LocalCluster) -> None:
    with Client(cluster.endpoints, timeout_s=30) as kv:
        for ours in (kv.lock("both"), kv.semaphore("both", 1), kv.read_write_lock("both").read()):
            ours.acquire()
            with etcdctl.start("lock", "both") as theirs:
                eventually(lambda: len(kv.range(prefix="both/")) == 2, "key of etcdctl")
                assert theirs.says_nothing(0.5)
                ours.release()
                assert theirs.line().startswith("both/")
                with pytest.raises(Busy):
                    ours.acquire(timeout_s=0.2)
                theirs.interrupt()
            with ours:
                pass


def test_elections(etcdctl: Etcdctl) -> None:
    with etcdctl.start("elect", "office", "anna") as anna:
        key, value = anna.lines(2)
        assert re.fullmatch(r"office/[0-9a-f]+", key)
        assert value == "anna"
        with (
            etcdctl.start("elect", "office", "bert") as bert,
            etcdctl.start("elect", "-l", "office") as observer,
        ):
            assert observer.lines(2) == [key, "anna"]
            assert bert.says_nothing(1.0)
            anna.interrupt()
            assert bert.lines(2)[1] == "bert"
            assert observer.lines(2)[1] == "bert"


# ---- the cluster and its members -----------------------------------------------------------------------------


def test_endpoint_commands_describe_three_servers_and_notice_a_dead_one(
    etcdctl: Etcdctl, cluster: LocalCluster
) -> None:
    health = etcdctl.run("endpoint", "health")
    assert health.code == 0
    assert (health.out + health.err).count("is healthy") == 3

    # All servers name the same leader, and have the same hash.
    statuses = etcdctl.json("endpoint", "status")
    assert [each["Endpoint"] for each in statuses] == cluster.endpoints
    leaders = {each["Status"]["leader"] for each in statuses}
    ids = {each["Status"]["header"]["member_id"]: each["Endpoint"] for each in statuses}
    assert len(leaders) == 1
    assert ids[leaders.pop()] == cluster[cluster.wait_for_leader()].endpoint
    assert {each["Status"]["dbSize"] > 0 for each in statuses} == {True}
    hashes = etcdctl.json("endpoint", "hashkv", "--rev", "1")
    assert len({each["HashKV"]["hash"] for each in hashes}) == 1
    by_cluster = etcdctl.at(cluster.endpoints[0]).json("endpoint", "status", "--cluster")
    assert sorted(each["Endpoint"] for each in by_cluster) == sorted(
        f"http://{each}" for each in cluster.endpoints
    )
    assert etcdctl("alarm", "list") == etcdctl("alarm", "disarm") == []
    assert len(etcdctl("defrag")) == 3

    # A dead follower makes the health check fail.
    dead = next(server for server in cluster if server.name != cluster.wait_for_leader())
    dead.kill()
    health = etcdctl.run("endpoint", "health", "--command-timeout", "3s")
    assert health.code == 1
    assert (health.out + health.err).count("is healthy") == 2
    assert f"{dead.endpoint} is unhealthy" in health.out + health.err


def test_check_perf(etcdctl: Etcdctl, tell: Callable[[str], None]) -> None:
    """150 writes a second for a minute. The result depends on the machine, but every write must be answered."""
    result = etcdctl.run("check", "perf", "--load", "s", timeout_s=180)
    # The first result may follow the progress bar on its line.
    verdicts = re.findall(r"(?:PASS|FAIL|Slowest|Stddev).*$", result.out, re.MULTILINE)
    assert len(verdicts) == 4, result
    assert (result.code == 0) == (verdicts[-1] == "PASS"), result
    assert "too many errors" not in result.out.lower()
    tell("etcdctl check perf --load s: " + "; ".join(verdicts))
