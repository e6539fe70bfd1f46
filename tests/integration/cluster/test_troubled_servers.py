"""Three servers that get invalid bytes, are damaged, restarted and killed. Most tests share them.

The requests that etcd's services refuse are in ``tests/unit/server/etcd``.
"""

import itertools
import socket
from random import Random

import grpc
import pytest

from paxos_rsm.paxos.types import Ballot
from tests.integration.clients import at_each_server, cas_counter, check_count, client_at
from tests.integration.cluster.disks import identity_on_disk, log_on_disk, segments_of
from tests.integration.load import Load
from tests.integration.processes import check_one_sentence, ended_server
from tests.integration.raw import Calls, Failed, RawSession
from tests.integration.waiting import eventually, same_state, status_now, status_of
from tests.support.forms import short_or_long

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
NOISE = [
    b"\x00" * 1_000,
    Random(2).randbytes(4_000),
    PREFACE + Random(3).randbytes(2_000),
    PREFACE + b"\xff\xff\xff\x04\x00\x00\x00\x00\x00" + b"x" * 1_000,
    b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" + Random(4).randbytes(400),  # begins like TLS
]
ROUNDS = short_or_long(1, 3)


def test_garbage_on_both_ports_causes_no_crash_and_no_error_log(cluster):
    server = cluster["n2"]
    before, earlier_log = (server.pid, status_now(server).boot_count), server.log()
    for port in (server.client_port, server.peer_port):
        for data in NOISE:
            with socket.create_connection(("127.0.0.1", port), timeout=10) as connection:
                connection.sendall(data)
                connection.shutdown(socket.SHUT_WR)
                try:
                    while connection.recv(65_536):
                        pass
                except ConnectionError:
                    pass  # the server may close the connection
    with Calls(server.endpoint) as calls:
        calls.ask("KV/Put key: 'alive'")
    assert (server.pid, status_now(server).boot_count) == before
    for word in ("Traceback", "level=error"):
        assert word not in server.log().removeprefix(earlier_log)


def test_the_two_ports_do_not_serve_each_others_services(cluster):
    server = cluster["n2"]
    with Calls(f"127.0.0.1:{server.peer_port}") as peer, Calls(server.endpoint) as client:
        for calls, method in (
            (peer, "paxos_rsm.v1.KV/Put"),
            (peer, "etcdserverpb.KV/Put"),
            (peer, "paxos_rsm.v1.Admin/Status"),
            (client, "paxos_rsm.v1.Paxos/Stream"),
        ):
            with pytest.raises(grpc.RpcError) as refused:
                calls.unary(f"/{method}", b"")
            assert refused.value.code() is grpc.StatusCode.UNIMPLEMENTED


def follower_of(cluster):
    """Returns a server that does not lead."""
    leader = cluster.wait_for_leader(everyone=True)
    return next(server for server in cluster if server.name != leader)


def test_a_server_of_another_cluster_at_a_peers_address_is_refused(cluster):
    """The server has the same names and addresses, but another token. The members refuse it and continue."""
    server = follower_of(cluster)
    server.terminate()
    with client_at(*cluster.endpoints) as client:
        client.put("before", "v")
        flags, before = list(server.flags), server.log()
        server.flags[flags.index("--data-dir") + 1] += "-foreign"
        server.flags += ["--initial-cluster-token", "another"]
        server.start()
        assert "--initial-cluster-token" in check_one_sentence(ended_server(server, before))
        server.flags = flags
        client.put("before", "w")
    cluster.start()
    eventually(lambda: same_state(cluster), "equal states")


def test_a_server_that_loses_its_majority_serves_only_serializable_reads(cluster):
    left = cluster[cluster.wait_for_leader(everyone=True)]
    with client_at(left.endpoint) as client:
        client.put("before", "kept")
        for server in cluster:
            if server is not left:
                server.kill()
        eventually(lambda: (status := status_of(left)) and not status.leader, "server without a leader")
        check_refusals(left.endpoint)
        assert client.get("before", serializable=True).value == b"kept"

        cluster.start()
        assert client.get("once").version == 0, "a refused put was executed"


def check_refusals(endpoint):
    """A server without a leader answers every kind of request before the deadline."""
    with Calls(endpoint) as calls:
        for line in ("KV/Put key: 'once'", "KV/Range key: 'once'"):
            with pytest.raises(grpc.RpcError) as refused:
                calls.ask(line)
            assert refused.value.code() is grpc.StatusCode.UNAVAILABLE
            assert refused.value.details() == "etcdserver: no leader"
    with RawSession(endpoint) as session, pytest.raises(Failed) as raised:
        session.open()
    assert raised.value.failure.code == grpc.StatusCode.UNAVAILABLE.value[0]


def leading_ballot(cluster):
    """Waits until all servers follow one leader. Returns its ballot."""
    leader = cluster.wait_for_leader(everyone=True)
    ballot = status_now(cluster[leader]).ballot
    return Ballot(ballot.round, ballot.node)


def test_no_ballot_and_no_increment_is_repeated_when_all_are_killed(cluster):
    places = at_each_server(cluster)
    counters = {
        f"counter-{name}": cas_counter(f"counter-{name}", at)
        for name, at in places.items()
        if name in ("n1", "any")
    }
    ballots = [leading_ballot(cluster)]
    with Load(*counters.values()) as load:
        for _ in range(ROUNDS):
            load.wait_for(1, *counters)

            # Kills all servers under load, reads their disks, and starts them again.
            before = {server.name: status_now(server) for server in cluster}
            cluster.kill()
            promised = {server.name: log_on_disk(server).promised for server in cluster}
            identities = {server.name: identity_on_disk(server) for server in cluster}
            cluster.start()
            load.wait_for(1, *counters)
            ballot = leading_ballot(cluster)
            leader = next(
                name for name, identity in identities.items() if identity.incarnation == ballot.node
            )
            # Rule 2, checked on the disks: the new leader's ballot is higher than all that it had promised.
            assert ballot > promised[leader], "the new leader uses a ballot that it had already promised"
            ballots.append(ballot)
            for name, reported in before.items():
                now = status_now(cluster[name])
                assert now.incarnation == reported.incarnation == identities[name].incarnation
                assert now.boot_count == reported.boot_count + 1
                assert now.applied_slot >= reported.applied_slot

    # Every server has all acknowledged increments.
    assert all(later.round > earlier.round for earlier, later in itertools.pairwise(ballots)), ballots
    eventually(lambda: same_state(cluster), "equal states")
    for server in cluster:
        with client_at(server.endpoint) as client:
            total = int(client.get("counter").value or b"0")
        check_count(total, [count for name in counters for count in load.of(name)])


def flip(file, offset, mask=0x10):
    """Flips one bit."""
    with file.open("r+b") as opened:
        opened.seek(offset)
        byte = opened.read(1)[0]
        opened.seek(offset)
        opened.write(bytes([byte ^ mask]))


def test_entries_that_cannot_be_read_are_fetched_from_the_others(new_cluster):
    cluster = new_cluster()  # not the shared one, because the damage stays on the disk
    cluster.start()
    server = follower_of(cluster)
    with client_at(*cluster.endpoints) as client:
        for number in range(50):
            client.put(f"flip/{number}", "v" * 200)
        eventually(lambda: same_state(cluster), "equal states")
        assert server.terminate() == 0
        first, last = segments_of(server)[0], segments_of(server)[-1]
        flip(first, first.read_bytes().index(b"flip/25"))
        # The last record is complete, so this is not a torn write.
        flip(last, len(last.read_bytes().rstrip(b"\0")) - 3)
        cluster.start()
        assert "cannot be read; they are fetched" in server.log()
        assert len(client.range(prefix="flip/")) == 50
    eventually(lambda: same_state(cluster), "equal states")
    assert cluster.terminate(timeout_s=30) == {"n1": 0, "n2": 0, "n3": 0}
