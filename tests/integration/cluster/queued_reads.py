"""Reads that wait in the sockets of a paused server. The client library would retry them and hide a refusal."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress

import grpc

from paxos_rsm.v1 import kv_pb2
from paxos_rsm.v1.session_pb2 import Read
from tests.integration.raw import Calls, Failed, RawSession
from tests.integration.waiting import eventually

READS = 50
"""Number of reads through each API."""


class QueuedReads(ExitStack):
    """Reads one key through etcd's API and through a session. Create it before the pause, because it connects."""

    def __init__(self, endpoint, key):
        super().__init__()
        self._threads = self.enter_context(ThreadPoolExecutor(READS))
        self._calls = self.enter_context(Calls(endpoint))
        self._session = self.enter_context(RawSession(endpoint))
        self._line = f"KV/Range key: '{key}'"
        query = kv_pb2.KvCommand(range=kv_pb2.RangeRequest(key=key.encode()))
        self._read = Read(id=1, requests=[query.SerializeToString()])
        self._calls.ask(self._line)
        self._session.send(read=self._read)
        self._session.receive()

    def send(self):
        """Sends the reads without waiting for their answers."""
        for _ in range(READS):
            self._session.send(read=self._read)
        self._answers = [self._threads.submit(self._calls.ask, self._line) for _ in range(READS)]
        eventually(lambda: all(each.running() for each in self._answers), "calls")

    def values(self):
        """Waits for the answers, and returns the set of their values. Refused reads add nothing."""
        ranges = []
        for answer in self._answers:
            with suppress(grpc.RpcError):
                ranges.append(answer.result())
        with suppress(Failed, grpc.RpcError):
            for _ in range(READS):
                answer = self._session.receive().read_results
                if not answer.HasField("failure"):
                    ranges.append(kv_pb2.KvResult.FromString(answer.results[0]).range)
        return {each.kvs[0].value if each.kvs else None for each in ranges}
