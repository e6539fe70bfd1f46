"""The gRPC and HTTP servers at which clients reach a server's services."""

import asyncio
from collections.abc import Mapping
from functools import partial
from typing import TYPE_CHECKING, Any

from paxos_rsm.calls.hosting import MachinePort
from paxos_rsm.calls.methods import Methods
from paxos_rsm.net.builtin.http1.origins import Origins
from paxos_rsm.net.builtin.inner_channel import InnerChannel
from paxos_rsm.net.builtin.rpc_server import RpcServer
from paxos_rsm.net.builtin.tls_listener import PortTls
from paxos_rsm.server.api_services import (
    ApiServices,
    ServerParts,
    ServiceMonitors,
    method_table,
    service_port_table,
)
from paxos_rsm.server.monitoring.monitoring import Monitoring
from paxos_rsm.server.ports.http_calls import HttpCalls
from paxos_rsm.server.ports.http_server import HttpServer
from paxos_rsm.server.ports.listening import client_server
from paxos_rsm.server.tls.contexts import service_tls

if TYPE_CHECKING:
    from paxos_rsm.server.monitoring.metrics import Metrics

DRAIN_S = 0.25
"""Seconds for clients to learn that new calls must go to another server."""
CALLS_END_S = 2.0
"""Maximum seconds for which a closing port waits for its last calls."""
ONLY_THE_SERVICE = (
    "the service has no such method. A Client and the command line need the client port. "
    "At this port, use a FailoverChannel or curl"
)


class ClientPorts:
    """Owns the client port, the optional service port, and the ports that serve only HTTP.

    An HTTP request becomes a call at the gRPC server of the port at which it has arrived. So the service port offers
    no more methods by HTTP than by gRPC.
    """

    _of_callers: RpcServer
    """The gRPC server of the service port. It exists only with ``--listen-service-urls``."""

    def __init__(
        self, parts: ServerParts, services: ApiServices, monitors: ServiceMonitors, tls: PortTls | None
    ) -> None:
        """Binds the gRPC ports, which accept connections only after :meth:`start`. Raises ConfigError."""
        self._parts = parts
        self._services = services
        self._monitors = monitors
        self.servers: list[RpcServer] = []
        """The gRPC server of the service port, if there is one, and then that of the client port."""

        methods = method_table(parts, services, monitors)
        http_calls = None
        if services.port:
            users_methods = services.port.methods(built_in=methods)
            methods = {**methods, **users_methods}
            http_calls = HttpCalls(services.port, parts.config, self._own_urls())
            if parts.config.listen_service_urls:
                self._of_callers = self._bind_service_port(services.port, users_methods, http_calls)
                self.servers.append(self._of_callers)

        self.http = self._make_http_server(http_calls)
        self.grpc = client_server(parts.config, methods, self.http.connect, tls, services.budget)
        """The gRPC server of the client port."""
        self.servers.append(self.grpc)
        for server in self.servers:
            services.slow_requests.watch(server.calls)

    def _own_urls(self) -> tuple[str, ...]:
        config = self._parts.config
        return *config.client_urls, *config.listen_client_urls, *config.listen_http_urls

    def _bind_service_port(
        self, port: MachinePort, users_methods: Methods, http_calls: HttpCalls
    ) -> RpcServer:
        config = self._parts.config
        methods = service_port_table(port, users_methods, self._services.health)
        connect_http = partial(self._connect_caller_by_http, http_calls)
        server = client_server(
            config, methods, connect_http, service_tls(config), self._services.budget, "service"
        )
        server.calls.no_method = ONLY_THE_SERVICE
        port.of_callers = server.calls
        return server

    def _connect_caller_by_http(self, http_calls: HttpCalls) -> asyncio.Protocol:
        """Returns the protocol for an HTTP connection at the service port."""
        return self.http.connect_to(http_calls.answer, partial(InnerChannel, self._of_callers))

    def _make_http_server(self, http_calls: HttpCalls | None) -> HttpServer:
        config, etcd = self._parts.config, self._services.etcd
        return HttpServer(
            Monitoring(etcd.maintenance, self._make_metrics, self._open_channel),
            Origins(config.cors, config.host_whitelist, self._own_urls()),
            self._open_channel,
            etcd,
            self._services.budget,
            config.enable_grpc_gateway,
            http_calls,
        )

    def _open_channel(self, peer: object, certificate: Mapping[str, Any] | None) -> InnerChannel:
        """Returns an in-process channel to the client port, whose calls have the identity of an HTTP client."""
        return InnerChannel(self.grpc, peer, certificate)

    def _make_metrics(self) -> "Metrics":
        """Runs at the first scrape, so that other servers never import Prometheus' library."""
        from paxos_rsm.server.monitoring.metrics import Metrics

        parts = self._parts
        return Metrics(
            parts.config,
            parts.replica,
            parts.hosting,
            self.grpc,
            self._services.etcd,
            parts.certificate_ends,
            self._monitors.samples,
        )

    async def start(self, http_tls: PortTls | None) -> None:
        """Begins to accept connections. Raises ConfigError if an HTTP port cannot be bound."""
        config = self._parts.config
        for server in self.servers:
            await server.start()
        await self.http.listen(config.listen_http_urls, http_tls)
        await self.http.listen(config.listen_metrics_urls, http_tls, has_api=False)

    async def send_clients_away(self) -> None:
        """Tells the gRPC clients to begin their next calls at another server, and gives them time to learn it."""
        await asyncio.gather(*(server.drain(DRAIN_S) for server in self.servers))

    async def stop(self, grace_s: float) -> None:
        """Closes all ports and connections."""
        await asyncio.gather(*(server.stop(min(grace_s, CALLS_END_S)) for server in self.servers))
        await self.http.stop()
