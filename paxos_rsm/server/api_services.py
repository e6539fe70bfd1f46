"""Creates the gRPC services of a server, and lists their methods. ``ports/`` offers them to clients."""

from collections.abc import Collection, Mapping

from paxos_rsm.calls.callers.identity import Identities
from paxos_rsm.calls.callers.signed_tokens import signed_tokens
from paxos_rsm.calls.hosting import Hosting, MachinePort
from paxos_rsm.calls.methods import Methods, methods_of
from paxos_rsm.calls.reads.queries import Queries
from paxos_rsm.calls.rights import NativeRights
from paxos_rsm.calls.sessions import session_service
from paxos_rsm.calls.sessions.session_service import SessionService
from paxos_rsm.config import ServerConfig
from paxos_rsm.net.builtin.memory_budget import MemoryBudget
from paxos_rsm.server.admin import admin_service, health
from paxos_rsm.server.admin.admin_service import AdminService
from paxos_rsm.server.admin.health import HealthService
from paxos_rsm.server.admin.log_service import LogService
from paxos_rsm.server.admin.reflection import ReflectionService
from paxos_rsm.server.client_budget import client_budget
from paxos_rsm.server.etcd.services import EtcdServices
from paxos_rsm.server.in_process_clients import InProcessClients
from paxos_rsm.server.monitoring.audit_log import AuditLog
from paxos_rsm.server.monitoring.busiest import Busiest
from paxos_rsm.server.monitoring.overview import OverviewBuilder
from paxos_rsm.server.monitoring.samples import Sampler
from paxos_rsm.server.monitoring.slow_requests import SlowRequests
from paxos_rsm.server.monitoring.tracing import Tracing
from paxos_rsm.slot_log.datadir.identity import Identity
from paxos_rsm.slot_log.replica.handle import ReplicaHandle
from paxos_rsm.util.structs import record


@record
class ServerParts:
    """What a starting server has opened before it creates its services. The server also closes these parts."""

    config: ServerConfig
    replica: ReplicaHandle
    hosting: Hosting
    identity: Identity
    audit: AuditLog | None
    tracing: Tracing | None
    certificate_ends: Mapping[str, float]
    """The expiry of each certificate in seconds since 1970, by file. A background task keeps it up to date."""
    revocation_list_ends: Mapping[str, float]


@record
class ApiServices:
    """The services of one replica, and the helpers that they share."""

    queries: Queries
    etcd: EtcdServices
    sessions: SessionService
    health: HealthService
    admin: AdminService
    port: MachinePort | None
    """The methods of the user's gRPC service. None for the other kinds of state machine."""
    in_process: InProcessClients
    busiest: Busiest
    slow_requests: SlowRequests
    budget: MemoryBudget
    """Limits the memory of all clients together, at all ports."""


@record
class ServiceMonitors:
    """The parts that report on the services."""

    samples: Sampler
    overview: OverviewBuilder


def build_services(parts: ServerParts) -> ApiServices:
    """Creates the services.

    Most services watch the replica for a new leader or an installed snapshot, and are notified in the order of their
    creation. ``identities`` comes first, so that no other sees a token that a snapshot has ended. The health service
    comes after all that execute calls, so that they are ready when it reports that the server serves.
    """
    config, replica, hosting = parts.config, parts.replica, parts.hosting
    tuning = config.tuning
    has_store = hosting.store is not None

    tokens = signed_tokens(tuning.auth_token)
    identities = Identities(hosting.store, tuning.auth_token_ttl, signed=tokens, audit=parts.audit)
    replica.watch_install(identities.installing)

    queries = Queries(replica, identities, has_store=has_store, has_streams=hosting.has_port)
    busiest = Busiest(identities.client_of, has_store=has_store)
    etcd = EtcdServices(queries, hosting, config, busiest)
    slow = SlowRequests(replica, config.warning_unary_request_ms, has_store=has_store, tracing=parts.tracing)
    in_process = InProcessClients(queries, tuning)
    port = hosting.open_port(queries, in_process.client, tuning)
    sessions = SessionService(queries, config, parts.identity.incarnation, slow, busiest, hosting.name_sender)

    health_service = HealthService(
        [session_service.SERVICE, admin_service.SERVICE, *etcd.names, *_names_of(port)]
    )
    replica.watch_leader(health_service.set_serving)
    replica.watch_install(health_service.set_installing)
    replica.watch_repair(health_service.set_repairing)

    admin = AdminService(replica, hosting, config, parts.identity, identities)
    admin.method_paths = port.method_paths if port else []
    return ApiServices(
        queries=queries,
        etcd=etcd,
        sessions=sessions,
        health=health_service,
        admin=admin,
        port=port,
        in_process=in_process,
        busiest=busiest,
        slow_requests=slow,
        budget=client_budget(tuning),
    )


def build_monitoring(parts: ServerParts, services: ApiServices) -> ServiceMonitors:
    """Creates the sampler and the overview. The overview registers itself with the peers and the admin service."""
    config, replica = parts.config, parts.replica
    figures = parts.hosting.figures(replica)
    samples = Sampler(services.queries, figures, config.directory, services.etcd.methods, services.budget)
    overview = OverviewBuilder(
        services.admin,
        replica,
        services.etcd,
        services.queries.identities,
        services.busiest,
        samples,
        parts.certificate_ends,
        services.slow_requests.latest,
        parts.revocation_list_ends,
        config.tuning,
    )
    return ServiceMonitors(samples, overview)


def method_table(parts: ServerParts, services: ApiServices, monitors: ServiceMonitors) -> Methods:
    """Returns the built-in methods of the client port, by path."""
    rights = NativeRights(services.queries, parts.config.tuning)
    log_service = LogService(parts.replica.log, parts.hosting)
    return {
        **services.sessions.methods(),
        **services.etcd.methods,
        **methods_of([admin_service.SERVICE], services.admin, rights.check),
        **methods_of([admin_service.SERVICE], monitors.overview, rights.check),
        **methods_of([admin_service.SERVICE], log_service, rights.check),
        **methods_of([health.SERVICE], services.health),
        **ReflectionService(_reflected_names(services)).methods(),
    }


def service_port_table(port: MachinePort, users_methods: Methods, health_service: HealthService) -> Methods:
    """Returns the methods of the service port, which has only the user's service, health and reflection."""
    reflection = ReflectionService([health.SERVICE, *port.service_names], port.file_names)
    return {**users_methods, **methods_of([health.SERVICE], health_service), **reflection.methods()}


def _reflected_names(services: ApiServices) -> list[str]:
    """Returns the services that reflection lists at the client port. It leaves out etcd's names for ours."""
    native = [name for name in services.etcd.names if name.startswith("paxos_rsm.")]
    built_in = session_service.SERVICE, admin_service.SERVICE, health.SERVICE
    return [*built_in, *native, *_names_of(services.port)]


def _names_of(port: MachinePort | None) -> Collection[str]:
    return port.service_names if port else ()
