"""Runs three servers of ours and three members of etcd on free ports of 127.0.0.1, and lets them take turns.

Every server runs in its own session, because Linux may share the CPU between sessions instead of processes.
"""

import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

import grpc

from benchmarks.peers.table import ETCD, OURS
from paxos_rsm.testing.local.cluster import LocalCluster, server_command
from paxos_rsm.v1 import maintenance_pb2
from tests.etcd.real_etcd import RealEtcd, etcd_path

ROOT = Path(__file__).resolve().parents[2]
SERVERS = 3
TIMEOUT_S = 30.0
POLL_INTERVAL_S = 0.05


@dataclass(frozen=True)
class Store:
    name: str
    pids: Mapping[str, int]
    """Process id by endpoint."""

    @classmethod
    def of_cluster(cls, cluster: LocalCluster, name: str = OURS) -> Self:
        return cls(name, {str(each.endpoint): each.pid for each in cluster if each.pid is not None})

    @classmethod
    def of_etcd(cls, etcd: RealEtcd) -> Self:
        return cls(ETCD, dict(zip(etcd.endpoints, etcd.pids, strict=True)))

    def leader(self) -> str:
        """Waits for a leader and returns its endpoint. Raises RuntimeError after 30 s."""
        deadline = time.monotonic() + TIMEOUT_S
        while time.monotonic() < deadline:
            for endpoint in self.pids:
                if self.is_leader(endpoint):
                    return endpoint
            time.sleep(POLL_INTERVAL_S)
        raise RuntimeError(f"{self.name} has had no leader for {TIMEOUT_S:g} s")

    def follower(self) -> str:
        leader = self.leader()
        return next(endpoint for endpoint in self.pids if endpoint != leader)

    def is_leader(self, endpoint: str) -> bool:
        with grpc.insecure_channel(endpoint) as channel:
            status = channel.unary_unary(
                "/etcdserverpb.Maintenance/Status",
                request_serializer=maintenance_pb2.EndpointStatusRequest.SerializeToString,
                response_deserializer=maintenance_pb2.EndpointStatusResponse.FromString,
            )
            answer = status(maintenance_pb2.EndpointStatusRequest(), timeout=TIMEOUT_S, wait_for_ready=True)
        return bool(answer.leader == answer.header.member_id)


def cluster_of(checkout: Path, **options: Any) -> LocalCluster:
    """Returns a cluster that runs the code of a checkout. Its servers start as in production, not by a fork."""
    environment = {"PYTHONPATH": str(checkout), "PYTHONSAFEPATH": "1"}
    return LocalCluster(SERVERS, command=server_command(), environment=environment, **options)


@contextmanager
def all_stores(beside: Sequence[Path] = ()) -> Iterator[list[Store]]:
    """Runs our cluster, one for each other checkout, and etcd's if it is installed."""
    with ExitStack() as stack:
        stores = [Store.of_cluster(stack.enter_context(cluster_of(ROOT)))]
        stores += [Store.of_cluster(stack.enter_context(cluster_of(each)), each.name) for each in beside]
        if etcd_path() is not None:
            etcd = stack.enter_context(RealEtcd(SERVERS, start_new_session=True))
            stores.append(Store.of_etcd(etcd))
        yield stores


def take_turns(
    rounds: int, measures: Mapping[str, Callable[[], Mapping[str, float]]]
) -> Mapping[str, Mapping[str, list[float]]]:
    """Calls each function once per round, in a rotating order. Returns the samples by figure and function."""
    samples: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    names = list(measures)
    for _ in range(rounds):
        for name in names:
            for figure, value in measures[name]().items():
                samples[figure][name].append(value)
        names.append(names.pop(0))
    return samples
