"""The basic promises of paxos_rsm, shown on three real server processes.

The fixture ``cluster`` gives each test three running servers that follow one leader. ``kill()`` is SIGKILL.
A key's ``version`` counts its writes, so it reveals a write that was lost or ran twice.
"""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from paxos_rsm import DeadlineExceeded, Unavailable, UnknownOutcome
from paxos_rsm.store.codec import encode_command
from paxos_rsm.store.machine.types import Put
from tests.integration.clients import at_each_server, check_written, client_at, writer
from tests.integration.cluster.queued_reads import QueuedReads
from tests.integration.load import Load
from tests.integration.raw import RawSession
from tests.integration.waiting import TIMEOUT_S, eventually, leader_among, same_state, status_now

# `make test` runs these tests on the built-in transport, and `make test-slow` repeats them on grpcio.
TRANSPORTS = [pytest.param("builtin", marks=pytest.mark.fast), "grpcio"]
pytestmark = pytest.mark.parametrize("transport", TRANSPORTS, indirect=True, scope="module")


# ---- The servers agree ---------------------------------------------------------------------------------------


@pytest.mark.fast  # on both transports
def test_a_write_at_any_server_is_visible_at_all_servers_at_once(cluster):
    with ExitStack() as stack:
        clients = [stack.enter_context(client_at(server.endpoint)) for server in cluster]
        for turn, client in enumerate(clients * 4, 1):
            client.put("turn", b"%d" % turn)
            for reader in clients:
                found = reader.get("turn")
                assert (found.value, found.version) == (b"%d" % turn, turn)


def test_a_race_between_servers_has_exactly_one_winner(cluster):
    def take_the_free_seat(server):
        with client_at(server.endpoint) as client:
            return bool(client.compare_and_swap("seat", None, server.name))

    with ThreadPoolExecutor() as threads:
        has_won = list(threads.map(take_the_free_seat, cluster))

    assert has_won.count(True) == 1
    winner = cluster.names[has_won.index(True)]
    assert [get(server, "seat").value.decode() for server in cluster] == [winner] * 3


# ---- A majority decides --------------------------------------------------------------------------------------


def test_two_servers_are_enough(cluster):
    leader, (follower, dead) = leader_and_followers(cluster)
    dead.kill()

    put(follower, "quorum", b"two of three")

    assert get(leader, "quorum").value == b"two of three"


def test_no_write_is_acknowledged_without_a_majority(cluster):
    leader, followers = leader_and_followers(cluster)
    with client_at(leader.endpoint) as client:
        client.put("before", b"kept")
        for follower in followers:
            follower.kill()

        with pytest.raises((UnknownOutcome, Unavailable, DeadlineExceeded)) as failure:
            client.put("alone", b"maybe", timeout_s=1)

        # When the majority is back, the write takes effect only if its error left the outcome open.
        cluster.start()
        client.put("after", b"kept")
        assert client.get("alone").version == (1 if isinstance(failure.value, UnknownOutcome) else 0)
        assert client.get("before").value == client.get("after").value == b"kept"
    eventually(lambda: same_state(cluster), "equal states")


# ---- Acknowledged writes survive -----------------------------------------------------------------------------
# A `Load` writes in the background and records each acknowledgement. `wait_for(n)` waits for n more.


def test_a_killed_leader_is_replaced_and_catches_up_after_its_restart(cluster):
    old_leader, _ = leader_and_followers(cluster)
    with Load(writer("failover", cluster.endpoints), pause_s=0.05) as load:
        load.wait_for(20)
        old_leader.kill()
        assert cluster.wait_for_leader() != old_leader.name
        load.wait_for(20)

    old_leader.start()

    assert_all_servers_have_each_write_once(cluster, load, "failover")


def test_writes_continue_during_a_rolling_restart(cluster):
    with Load(writer("rolling", cluster.endpoints)) as load:
        for server in cluster:
            with client_at(*cluster.endpoints) as client:
                client.move_leader(server.name)  # the hardest case: each server leads when it stops
            cluster.wait_for_leader(TIMEOUT_S, everyone=True)
            load.wait_for(2)
            assert server.terminate(TIMEOUT_S) == 0
            load.wait_for(2)
            cluster.start(timeout_s=TIMEOUT_S)

    assert any("handed the leadership over" in server.log() for server in cluster)
    assert_all_servers_have_each_write_once(cluster, load, "rolling")


def test_nothing_is_lost_when_all_servers_crash(cluster):
    """SIGKILL keeps the kernel's cache. The simulator also tests power failures, which lose it."""
    writers = {name: writer(name, endpoints) for name, endpoints in at_each_server(cluster).items()}
    with Load(*writers.values()) as load:
        load.wait_for(1, *writers)
        cluster.kill()
        cluster.start()
        load.wait_for(1, *writers)

    assert_all_servers_have_each_write_once(cluster, load, *writers)


def test_a_server_that_is_far_behind_catches_up_from_a_snapshot(new_cluster):
    short_log = {"snapshot-log-bytes": "64KiB", "log-segment-bytes": "64KiB", "max-request-bytes": "16KiB"}
    cluster = new_cluster(options=short_log)
    cluster.start()
    leader, (follower, late) = leader_and_followers(cluster)
    late.kill()
    put(leader, "missed", b"only in the snapshot")
    missed_slot = status_now(leader).applied_slot

    # More writes make the other two servers drop that slot from their logs.
    while any(status_now(server).compacted_slot <= missed_slot for server in (leader, follower)):
        put(leader, "filler", bytes(15_000))
    late.start()

    assert get(late, "missed").value == b"only in the snapshot"
    eventually(lambda: same_state(cluster), "equal states")
    assert "installed a snapshot" in late.log()


# ---- A change of leader causes no duplicate and no stale read ------------------------------------------------


def test_a_resent_write_runs_once(cluster):
    """The client library resends a write whose answer is lost. This test takes the same steps by hand."""
    leader, (follower, _) = leader_and_followers(cluster)
    payment = encode_command(Put(b"payment", b"100"))
    with RawSession(leader.endpoint) as first_try:
        first_try.open()
        first_try.submit(payment)
        answer = first_try.results(1)

    leader.kill()
    cluster.wait_for_leader()

    with RawSession(follower.endpoint) as second_try:
        second_try.open(first_try.session)
        second_try.submit(payment)
        assert second_try.results(1) == answer
    assert get(follower, "payment").version == 1


def test_a_paused_leader_serves_no_stale_read(new_cluster):
    """With a read lease, the leader answers reads alone. It must notice that the lease expired during its pause."""
    cluster = new_cluster(options={"read-lease-ms": 400})
    cluster.start()
    seen = set()
    for colour in (b"red", b"green", b"blue"):
        leader, followers = leader_and_followers(cluster)
        with QueuedReads(leader.endpoint, "colour") as reads:
            leader.stop()  # SIGSTOP
            put(wait_for_successor(cluster, followers), "colour", colour)
            reads.send()
            leader.cont()  # it wakes up with the old colour, and still considers itself the leader
            values = reads.values()

        assert values <= {colour}, "a read must return the new value or fail"
        seen |= values
    assert seen, "every read failed, so nothing was tested"


# ---- Helpers -------------------------------------------------------------------------------------------------


def put(server, key, value):
    with client_at(server.endpoint) as client:
        client.put(key, value)


def get(server, key):
    with client_at(server.endpoint) as client:
        return client.get(key)


def leader_and_followers(cluster):
    leader = cluster[cluster.wait_for_leader(everyone=True)]
    return leader, [server for server in cluster if server is not leader]


def wait_for_successor(cluster, followers):
    return cluster[eventually(lambda: leader_among(followers), "successor")]


def assert_all_servers_have_each_write_once(cluster, load, *writers):
    for server in cluster:
        asyncio.run(check_written(server.endpoint, {name: load.of(name) for name in writers}))
    eventually(lambda: same_state(cluster), "equal states")
