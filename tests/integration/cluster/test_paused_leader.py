"""A leader that is paused (SIGSTOP) during an election must not serve stale reads afterwards.

Another leader changes the value meanwhile. Reads sent to the paused one wait in its sockets, next to heartbeats of
its successor. Each must return the new value or fail.
"""

from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

from paxos_rsm._proto import kv_pb2
from paxos_rsm._proto.session_pb2 import Read
from tests.integration.clients import client_at
from tests.integration.raw import Calls, Failed, RawSession
from tests.integration.waiting import eventually, leader_among

ROUNDS = 3
READS = 50
READ = "KV/Range key: 'paused'"
QUERY = kv_pb2.KvCommand(range=kv_pb2.RangeRequest(key=b"paused")).SerializeToString()


@pytest.mark.parametrize(
    "transport", [pytest.param("builtin", marks=pytest.mark.fast), "grpcio"], indirect=True
)
def test_no_stale_read_from_a_paused_leader(new_cluster, tell):
    """The leader's ticks stop during the pause. The clock of its read lease does not."""
    cluster = new_cluster(options={"read-lease-ms": 400})
    cluster.start()
    seen, refused, threads = 0, 0, ThreadPoolExecutor(READS)
    for number in range(1, ROUNDS + 1):
        leader = cluster[cluster.wait_for_leader(everyone=True)]
        others = [server for server in cluster if server is not leader]
        with Calls(leader.endpoint) as calls, RawSession(leader.endpoint) as session:
            calls.ask(READ)
            session.send(read=Read(id=1, requests=[QUERY]))
            session.receive()  # both connections work

            # Pauses the leader, and writes a new value at its successor.
            leader.stop()
            successor = eventually(lambda others=others: leader_among(others), "successor")
            with client_at(cluster[successor].endpoint) as there:
                there.put("paused", str(number))

            # Sends reads to the paused leader through both APIs, and resumes it.
            for _ in range(READS):
                session.send(read=Read(id=1, requests=[QUERY]))
            answers = [threads.submit(calls.ask, READ) for _ in range(READS)]
            eventually(lambda answers=answers: all(each.running() for each in answers), "calls")
            leader.cont()

            # Each read returns the new value or fails.
            values = []
            for each in answers:
                try:
                    values.append(each.result().kvs[0].value)
                except grpc.RpcError:
                    refused += 1
            try:
                for _ in range(READS):
                    answer = session.receive().read_results
                    if answer.HasField("failure"):
                        refused += 1
                    else:
                        values.append(kv_pb2.KvResult.FromString(answer.results[0]).range.kvs[0].value)
            except (Failed, grpc.RpcError):
                refused += 1
        assert set(values) <= {b"%d" % number}, f"stale reads after {number} was written: {set(values)}"
        seen += len(values)
    tell(f"reads at the paused leader, asked after the write: {seen} saw it, {refused} were refused, 0 stale")
    assert seen > 0, "every read was refused: nothing was tested"
