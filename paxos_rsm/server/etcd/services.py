"""All services of etcd's API.

::

    KV  Lease  Lock  Election --> EtcdCalls --> the server's own sessions --> log
    Watch      Lock  Election --> WatchHub  <-- what the local store has applied
    Cluster  Maintenance      --> what the server knows of itself

With another state machine, a server has only Auth, Cluster and Maintenance. The others return an explanation.
"""

from functools import partial

from paxos_rsm.calls.callers.identity import CallOrigin
from paxos_rsm.calls.hosting import Hosting
from paxos_rsm.calls.methods import Methods, methods_of
from paxos_rsm.calls.observers import RequestSampler
from paxos_rsm.calls.reads.queries import Queries
from paxos_rsm.calls.sessions.own_sessions import OwnSessions
from paxos_rsm.config.definitions import ServerConfig
from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.net.builtin.server_call import RpcMethod, ServerCall
from paxos_rsm.net.handlers import by_path
from paxos_rsm.net.services import names_of
from paxos_rsm.server.etcd.auth_service import AuthService
from paxos_rsm.server.etcd.autocompaction import AutoCompaction
from paxos_rsm.server.etcd.cluster_service import ClusterService
from paxos_rsm.server.etcd.housekeeping import Housekeeping
from paxos_rsm.server.etcd.kv_service import KvService
from paxos_rsm.server.etcd.lease_service import LeaseService
from paxos_rsm.server.etcd.locks.election_service import ElectionService
from paxos_rsm.server.etcd.locks.local_kv import LocalKv
from paxos_rsm.server.etcd.locks.lock_service import LockService
from paxos_rsm.server.etcd.locks.queue_callers import QueueCallers
from paxos_rsm.server.etcd.maintenance_service import MaintenanceService
from paxos_rsm.server.etcd.response_headers import Headers
from paxos_rsm.server.etcd.rights import RIGHTS, check_call
from paxos_rsm.server.etcd.service_calls import EtcdCalls
from paxos_rsm.server.etcd.watch.watch_hub import WatchHub
from paxos_rsm.server.etcd.watch.watch_service import WatchService

ANY_MACHINE = ("Auth", "Cluster", "Maintenance")
STORE_ONLY = ("KV", "Watch", "Lease", "Lock", "Election")


class EtcdServices:
    def __init__(
        self, queries: Queries, hosting: Hosting, config: ServerConfig, busiest: RequestSampler
    ) -> None:
        replica, identities = queries.replica, queries.identities
        store = self.store = hosting.store
        tuning = config.tuning
        own = self._own = OwnSessions(replica, tuning) if store is not None else None
        headers = Headers(
            replica, config.cluster_id, config.member_id, lambda: 0 if store is None else store.revision
        )
        calls = self.calls = EtcdCalls(queries, own, headers, tuning, busiest)
        self.maintenance = MaintenanceService(replica, hosting, calls, config.ancestors)
        check = partial(check_call, calls)
        self.methods = {
            **methods_of(names_of("Auth"), AuthService(replica, store, calls, tuning.bcrypt_cost), check),
            **methods_of(names_of("Cluster"), ClusterService(replica, calls), check),
            **methods_of(names_of("Maintenance"), self.maintenance, check),
        }
        if store is None or own is None:
            self.methods |= _without_store(hosting.name)
            return
        self._housekeeping = Housekeeping(
            replica,
            store,
            own,
            tuning,
            joins=config.joins,
            is_restored=bool(config.restored_from),
            returns_memory=config.return_free_memory,
        )
        hub = self._hub = WatchHub(replica, store)
        self._watches = WatchService(replica, hub, headers, tuning, identities)
        store.on_compaction = self._watches.compacting
        store.on_jump = hub.jumped
        kv = LocalKv(store, own, calls, hub)
        leases = LeaseService(replica, store, calls)
        self.lease_clients = leases.clients
        callers = self._queue_callers = QueueCallers(kv)
        self.methods |= {
            **by_path(names_of("KV"), KvService(store, calls).methods()),
            **methods_of(names_of("Lease"), leases, check),
            **by_path(names_of("Lease"), leases.methods()),
            **methods_of(names_of("Watch"), self._watches, check),
            **methods_of(names_of("Lock"), LockService(kv, callers), check),
            **methods_of(names_of("Election"), ElectionService(kv, callers), check),
        }

    @property
    def names(self) -> tuple[str, ...]:
        """The full names of all services, ours and etcd's."""
        services = ANY_MACHINE if self._own is None else ANY_MACHINE + STORE_ONLY
        return tuple(name for service in services for name in names_of(service))

    @property
    def compaction(self) -> AutoCompaction | None:
        """None without a retention."""
        return None if self.store is None else self._housekeeping.compaction

    @property
    def watch_count(self) -> int:
        return 0 if self.store is None else len(self._hub)

    def most_watches(self, count: int) -> dict[CallOrigin, int]:
        """Returns the numbers of watches of the ``count`` clients with most of them."""
        return {} if self.store is None else self._watches.most_watches(count)

    def start(self) -> None:
        """Starts the regular work for the store. The replica must have replayed its log."""
        if self._own is not None:
            self._housekeeping.start()

    def stop(self) -> None:
        self.calls.stopping = True
        if self._own is not None:
            self._housekeeping.stop()
            self._watches.stop()

    async def drain(self, grace_s: float) -> None:
        if self._own is not None:
            await self._queue_callers.drain(grace_s)
            await self._own.drain(grace_s)

    def close(self) -> None:
        if self._own is not None:
            self._own.close()


def _without_store(name: str) -> Methods:
    """Returns the methods of the store, which explain why it is missing."""
    message = (
        f"this server runs the state machine {name}, not the key-value store; "
        "use `paxos-rsm call` for a gRPC service, and otherwise the paxos_rsm client's submit and query. "
        "Keys and locks need a second cluster: see docs/operate/deploy.md#a-second-cluster"
    )

    def refuse(call: ServerCall) -> None:
        call.fail(StatusCode.UNIMPLEMENTED, message)

    methods: dict[str, RpcMethod] = {}
    for service in STORE_ONLY:
        methods |= by_path(names_of(service), dict.fromkeys(RIGHTS[service], refuse))
    return methods
