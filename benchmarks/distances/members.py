"""Runs the members of one cluster in a distant network, and calls them.

Our servers and etcd take the same flags and calls. Members reach each other through the delay. The client is beside
each of them. The ports are fixed, because each cluster is alone in its network.
"""

import asyncio
import os
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import grpc

from benchmarks.distances.network import FAR, NEAR
from paxos_rsm._proto import cluster_pb2, kv_pb2, maintenance_pb2

__all__ = ["FOUNDERS", "POLL_INTERVAL_S", "DistantMember", "wait_for_leader"]

FOUNDERS = 3
CLIENT_PORT, PEER_PORT = 12_000, 13_000
"""Ports of the first member."""
POLL_INTERVAL_S = 0.1
CHANNEL_OPTIONS = (
    ("grpc.enable_http_proxy", 0),
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 100),
)


def peer_url(number: int) -> str:
    return f"http://{FAR}:{PEER_PORT + number}"


class DistantMember:
    """A server and a connection to it. Calls are retried until they succeed, so callers must limit their time."""

    def __init__(self, number: int, program: Sequence[str], directory: Path) -> None:
        self.number = number
        endpoint = f"127.0.0.1:{CLIENT_PORT + number}"
        known = range(max(FOUNDERS, number + 1))
        self._command = [
            *("setpriv", "--pdeathsig", "KILL"),  # the server ends even if this process is killed
            *program,
            f"--name=m{number}",
            f"--data-dir={directory}/m{number}",
            f"--listen-client-urls=http://{endpoint}",
            f"--advertise-client-urls=http://{endpoint}",
            f"--listen-peer-urls=http://{NEAR}:{PEER_PORT + number}",
            f"--initial-advertise-peer-urls={peer_url(number)}",
            "--initial-cluster=" + ",".join(f"m{each}={peer_url(each)}" for each in known),
            f"--initial-cluster-state={'new' if number < FOUNDERS else 'existing'}",
        ]
        self._log = directory / f"m{number}.log"
        self._process: subprocess.Popen[bytes] | None = None
        self._channel = grpc.aio.insecure_channel(endpoint, CHANNEL_OPTIONS)

    def start(self) -> None:
        with self._log.open("ab") as log:
            # Other variables could change the settings.
            environment = {"PATH": os.environ["PATH"]}
            self._process = subprocess.Popen(self._command, stdout=log, stderr=log, env=environment)

    def kill(self) -> None:
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            self._process = None

    async def close(self) -> None:
        self.kill()
        await self._channel.close()

    async def put(self, key: bytes = b"key", value: bytes = b"v" * 200) -> int:
        """Returns the term in which the write was acknowledged."""
        response = await self._call("KV/Put", kv_pb2.PutRequest(key=key, value=value))
        return kv_pb2.PutResponse.FromString(response).header.raft_term

    async def status(self) -> maintenance_pb2.EndpointStatusResponse:
        response = await self._call("Maintenance/Status", maintenance_pb2.EndpointStatusRequest())
        return maintenance_pb2.EndpointStatusResponse.FromString(response)

    async def add(self, new: "DistantMember") -> None:
        await self._call("Cluster/MemberAdd", cluster_pb2.MemberAddRequest(peerURLs=[peer_url(new.number)]))

    async def _call(self, method: str, request: Any) -> bytes:
        """Raises RuntimeError with the end of the log if the server has ended by itself."""
        call: Any = self._channel.unary_unary(f"/etcdserverpb.{method}")
        while True:
            try:
                return bytes(await call(request.SerializeToString()))
            except grpc.aio.AioRpcError:
                if self._process is not None and self._process.poll() is not None:
                    tail = self._log.read_text(encoding="utf-8", errors="replace")[-500:]
                    raise RuntimeError(f"member {self.number} has ended: {tail}") from None
                await asyncio.sleep(POLL_INTERVAL_S)


async def wait_for_leader(members: Sequence[DistantMember]) -> DistantMember:
    """Returns the leader, once each member has acknowledged a write."""
    await asyncio.gather(*(member.put() for member in members))
    while True:
        for member in members:
            status = await member.status()
            if status.leader == status.header.member_id:
                return member
        await asyncio.sleep(POLL_INTERVAL_S)
