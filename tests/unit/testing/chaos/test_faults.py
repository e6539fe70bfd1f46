"""Each fault affects the right servers and is undone at its end."""

import itertools

from paxos_rsm.testing.chaos.faults import make_fault
from paxos_rsm.testing.chaos.kinds import KINDS
from paxos_rsm.testing.chaos.plan import PlannedFault
from tests.unit.testing.chaos.fakes import FakeCluster

SEEDS = range(20)


def new_fault(kind, cluster, *, leader="n2", role="", pick=1):
    """Returns a fault that has not begun. n2 leads, and ``pick`` seeds the choice of victims."""
    planned = PlannedFault(0, KINDS[kind], role or KINDS[kind].roles[0], 0, 1, pick)
    return make_fault(planned, cluster, leader)


def test_all_servers_run_again_after_every_kind_of_fault():
    for size, kind in itertools.product((3, 5, 7), KINDS.values()):
        for pick, role in itertools.product(SEEDS, kind.roles if size >= kind.servers_min else ()):
            case = f"{kind.name} of {role} among {size}, {pick}"
            cluster = FakeCluster(size)
            fault = new_fault(kind.name, cluster, role=role, pick=pick)
            assert cluster.done == [], f"{case}: creating a fault has an effect"
            assert fault.begin()
            fault.step(0.1)
            fault.step(2.0)
            fault.end()
            assert all(server.running for server in cluster), case
            assert len(cluster.done) >= 2, case
            assert fault.problems == [], case
            if role == "leader":
                assert fault.victims[0] == "n2", case
            elif role == "follower":
                assert fault.victims[0] != "n2", case


def test_minority_faults_hit_the_largest_minority():
    """The victims include the leader n2, except in a partition."""
    kinds = "minority-kill", "leader-cut-off", "partition"
    for size, kind, pick in itertools.product((3, 5, 7), kinds, SEEDS):
        fault = new_fault(kind, FakeCluster(size), pick=pick)
        assert len(set(fault.victims)) == len(fault.victims) == (size - 1) // 2
        assert ("n2" in fault.victims) == (kind != "partition")


def test_a_nonzero_exit_code_during_a_restart_is_a_problem():
    cluster = FakeCluster()
    fault = new_fault("restart", cluster)
    cluster["n2"].ends_by_sigterm_with = 1
    fault.begin()
    fault.end()
    assert fault.problems == ["n2 ended with exit code 1 after SIGTERM"]
    assert cluster["n2"].running


def test_a_failed_sync_is_a_problem_only_if_the_server_keeps_running():
    for goes_on in (True, False):
        cluster = FakeCluster()
        fault = new_fault("sync-error", cluster, role="leader")
        fault.begin()
        assert cluster.done == ["n2.faults.sync_errors(1)"]
        cluster["n2"].faults.syncs_failed = 1
        cluster["n2"].running = goes_on
        fault.end()
        assert fault.problems == ["n2 is still running after a sync of its log has failed"] * goes_on
        assert cluster["n2"].running


def test_a_server_may_take_time_to_stop_after_a_failed_sync():
    cluster = FakeCluster()
    fault = new_fault("sync-error", cluster, role="leader")
    fault.begin()
    cluster["n2"].faults.syncs_failed = 1
    cluster["n2"].wait = cluster["n2"].kill
    fault.end()
    assert fault.problems == []
    assert cluster.done[-3:] == ["cont n2", "kill n2", "start n2"]
