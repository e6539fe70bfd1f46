"""The requests of Kubernetes' storage layer have the same results here and at etcd, while leaders are killed."""

from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing, suppress

import grpc
import pytest

from paxos_rsm.testing.local.cluster import LocalCluster
from tests.etcd.real_etcd import HOW_TO_INSTALL, RealEtcd, etcd_path, etcd_version
from tests.etcd.storage_layer import COMPACTED, Cacher, Storage, Version
from tests.integration.raw import Calls
from tests.integration.waiting import eventually

PODS, EVENTS = "/registry/pods/", "/registry/events/"


def test_the_storage_scenario_passes_on_our_cluster(cluster: LocalCluster) -> None:
    by_endpoint = {server.endpoint: server for server in cluster}
    play(cluster.endpoints, lambda endpoint: by_endpoint[endpoint].restart(kill=True))


@pytest.mark.skipif(etcd_path() is None, reason=f"etcd is not installed; {HOW_TO_INSTALL}")
def test_the_storage_scenario_passes_on_a_real_etcd() -> None:
    # Before these versions, progress can overtake events, and Kubernetes does not request it.
    is_ordered = (3, 4, 31) <= etcd_version() < (3, 5, 0) or etcd_version() >= (3, 5, 13)
    with RealEtcd(3) as etcd:
        play(etcd.endpoints, etcd.kill_and_restart, progress_is_ordered=is_ordered)


def leader_of(endpoints: Sequence[str]) -> str | None:
    """Returns the leader's endpoint if all members are up and follow it."""
    statuses = {}
    for endpoint in endpoints:
        with Calls(endpoint) as member, suppress(grpc.RpcError):
            statuses[endpoint] = member.ask("Maintenance/Status")
    leaders = [status.leader for status in statuses.values()]
    return next(
        (at for at, its in statuses.items() if leaders == [its.header.member_id] * len(endpoints)), None
    )


def play(endpoints: Sequence[str], kill: Callable[[str], object], progress_is_ordered: bool = True) -> None:
    """Runs one scenario on an empty store. Every value and revision is checked, so all stores must answer alike."""
    with ExitStack() as stack:
        storage = stack.enter_context(closing(Storage(endpoints)))
        pods, events = (stack.enter_context(closing(Cacher(storage, each, 1))) for each in (PODS, EVENTS))

        def kill_leader_during_next_call() -> None:
            leader = eventually(lambda: leader_of(endpoints), "leader")
            storage.during_next_call = lambda: kill(leader)

        # Create. A second object of the same name is refused.
        first = [Version(f"{PODS}p{number}", "new", 2 + number) for number in range(7)]
        for pod in first:
            if pod is first[3]:
                kill_leader_during_next_call()
            assert storage.create(pod.key, pod.value) == pod
        assert storage.create(first[0].key, "again") == first[0]

        # A list begins. Then two controllers update one pod from the same cached version.
        pages = storage.pages(PODS, limit=3)
        assert next(pages) == (first[:3], 4)
        bound = storage.update(first[4], ", bound")
        kill_leader_during_next_call()
        running = storage.update(first[4], ", running")
        assert (bound, running) == ((f"{PODS}p4", "new, bound", 9), (f"{PODS}p4", "new, bound, running", 10))
        assert storage.conflicts == 1

        # Delete. An object that has changed stays.
        assert storage.delete(bound) == running
        kill_leader_during_next_call()
        deletion = storage.delete(first[6])
        assert deletion == (f"{PODS}p6", "", 11)

        # The list continues at its revision, without these changes.
        assert list(pages) == [(first[3:6], 1), (first[6:], 0)]

        # An event expires with its lease, also under a new leader.
        event = eventually(lambda: create_event(storage), "event")
        kill_leader_during_next_call()
        storage.ask(f"KV/Range key: '{event.key}'")
        eventually(lambda: len(events.events) >= 2, "expiry")
        assert events.events == [((event.key, "pulled", 12), ""), ((event.key, "", 13), "pulled")]

        # Only the progress tells the cache of pods that it is current at revision 13.
        changes = [*((pod, "") for pod in first), (bound, "new"), (running, bound.value), (deletion, "new")]
        if not progress_is_ordered:
            eventually(lambda: len(pods.events) >= len(changes), "changes")
        assert pods.events_until(13) == changes

        # Of two API servers, one compacts. Older lists and watches end, and the others continue.
        kill_leader_during_next_call()
        assert storage.compact(1, revision=11) == 1
        assert storage.compact(1, revision=13) == 1
        assert list(storage.pages(PODS, limit=9, revision=11)) == [([*first[:4], running, first[5]], 0)]
        with pytest.raises(grpc.RpcError, match=COMPACTED):
            next(storage.pages(PODS, limit=3, revision=10))
        late = stack.enter_context(closing(Cacher(storage, PODS, 8)))
        assert eventually(lambda: late.compacted_at, "end of the late watch") == 11
        last = storage.create(f"{PODS}last", "new")
        assert last.revision == 15
        eventually(lambda: pods.revision >= 15, "last change")
        assert pods.events == [*changes, (last, "")]


def create_event(storage: Storage) -> Version | None:
    """Returns None if the lease has expired first, as it may on a busy machine."""
    lease = storage.ask("Lease/LeaseGrant TTL: 3").ID
    try:
        return storage.create(f"{EVENTS}e", "pulled", lease)
    except grpc.RpcError as error:
        if error.code() != grpc.StatusCode.NOT_FOUND:
            raise
    return None
