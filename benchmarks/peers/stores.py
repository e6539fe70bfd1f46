"""Runs three servers of ours and three members of etcd on free ports of 127.0.0.1.

Each row has new clusters, so that their logs are empty at its start.
"""

import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

import grpc

from benchmarks.peers.table import Samples
from paxos_rsm._proto import maintenance_pb2
from paxos_rsm.lab.local.cluster import LocalCluster
from paxos_rsm.util.tls.certificates import AUTHORITY
from tests.etcd.real_etcd import RealEtcd, etcd_path

__all__ = ["TIMEOUT_S", "Store", "both_stores", "take_turns"]

SERVERS = 3
TIMEOUT_S = 30.0
POLL_INTERVAL_S = 0.05


@dataclass(frozen=True)
class Store:
    name: str
    pids: Mapping[str, int]
    """Process id by endpoint."""
    ca_file: Path | None = None
    """Authority of its certificates. None: no TLS."""

    @property
    def scheme(self) -> str:
        return "http" if self.ca_file is None else "https"

    def channel(self, endpoint: str) -> grpc.Channel:
        if self.ca_file is None:
            return grpc.insecure_channel(endpoint)
        return grpc.secure_channel(endpoint, grpc.ssl_channel_credentials(self.ca_file.read_bytes()))

    def leader(self) -> str:
        """Waits for a leader and returns its endpoint. Raises RuntimeError after 30 s."""
        deadline = time.monotonic() + TIMEOUT_S
        while time.monotonic() < deadline:
            for endpoint in self.pids:
                if self._is_leader(endpoint):
                    return endpoint
            time.sleep(POLL_INTERVAL_S)
        raise RuntimeError(f"{self.name} has had no leader for {TIMEOUT_S:g} s")

    def leader_and_follower(self) -> tuple[str, str]:
        leader = self.leader()
        return leader, next(endpoint for endpoint in self.pids if endpoint != leader)

    def _is_leader(self, endpoint: str) -> bool:
        with self.channel(endpoint) as channel:
            status = channel.unary_unary(
                "/etcdserverpb.Maintenance/Status",
                request_serializer=maintenance_pb2.EndpointStatusRequest.SerializeToString,
                response_deserializer=maintenance_pb2.EndpointStatusResponse.FromString,
            )
            answer = status(maintenance_pb2.EndpointStatusRequest(), timeout=TIMEOUT_S, wait_for_ready=True)
        return bool(answer.leader == answer.header.member_id)


@contextmanager
def both_stores(*, compare: bool = True, tls: bool = False) -> Iterator[list[Store]]:
    """Runs our cluster, and etcd's if it is installed and ``compare`` is true. ``tls``: clients and peers use it."""
    with ExitStack() as stack:
        cluster = stack.enter_context(LocalCluster(SERVERS, tls=tls))
        certificates = cluster.certificates if tls else None
        ca_file = certificates and certificates / f"{AUTHORITY}.crt"
        pids = {each.endpoint.removeprefix("https://"): each.pid for each in cluster if each.pid is not None}
        stores = [Store("paxos_rsm", pids, ca_file)]
        if compare and etcd_path() is not None:
            etcd = stack.enter_context(RealEtcd(SERVERS, certificates=certificates))
            stores.append(Store("etcd", dict(zip(etcd.endpoints, etcd.pids, strict=True)), ca_file))
        yield stores


def take_turns(
    rounds: int, stores: list[Store], measure: Callable[[Store], Mapping[str, float]]
) -> dict[str, Samples]:
    """Measures each store once per round, starting with a different one each time. Returns the samples by figure."""
    found: dict[str, list[Mapping[str, float]]] = {store.name: [] for store in stores}
    for number in range(rounds):
        for store in stores if number % 2 == 0 else reversed(stores):
            found[store.name].append(measure(store))
    ours, *others = found.values()
    theirs = others[0] if others else []
    return {name: Samples([each[name] for each in ours], [each[name] for each in theirs]) for name in ours[0]}
