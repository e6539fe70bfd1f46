"""HTTP beside gRPC on the client port, and on separate ports.

::

    client port -- gRPC ----> rpc_server.py
              \\-- else ----> http_connection.py -- /v3... ------------> the JSON API
              (server/etcd/gateway/gateway_http.py)
    --listen-http-urls -----/                  \\-- /health, / ... ---> monitoring.py
                                               \\-- /package.Service/ -> http_calls.py

    service port --- else ---> http_calls.py only

    --listen-metrics-urls ---> monitoring only, so probes and Prometheus need no right to read keys

Servers whose clients all speak gRPC load neither h11 nor the JSON API.
"""

import asyncio
import socket
from collections.abc import Iterable
from dataclasses import field, replace
from functools import partial
from http import HTTPStatus
from importlib import import_module
from typing import TYPE_CHECKING

from paxos_rsm.calls.methods import status_of_error
from paxos_rsm.config import ports_of
from paxos_rsm.net.builtin.bind import bind
from paxos_rsm.net.builtin.http1.http_responses import Response, error_response
from paxos_rsm.net.builtin.http1.origins import PRIVATE_PATHS, Origins
from paxos_rsm.net.builtin.inner_channel import OpenChannel
from paxos_rsm.net.builtin.memory_budget import MemoryBudget
from paxos_rsm.net.builtin.tls_listener import PortTls, TlsListener
from paxos_rsm.server.etcd.services import EtcdServices
from paxos_rsm.server.monitoring.monitoring import Monitoring
from paxos_rsm.server.ports.http_calls import NO_GATEWAY, NO_GRPC_WEB, HttpCalls, is_grpc_web
from paxos_rsm.server.ports.listening import cannot_listen, highest_for_clients
from paxos_rsm.util.ordered_set import OrderedSet
from paxos_rsm.util.structs import mutable

if TYPE_CHECKING:
    from paxos_rsm.net.builtin.http1.http_connection import Answer, HttpConnection, HttpRequest
    from paxos_rsm.server.etcd.gateway.gateway_http import JsonApi

API_MODULE = "paxos_rsm.server.etcd.gateway.gateway_http"

CALLS_END_S = 0.5
"""Seconds for responses in progress to end when the server stops. Their calls were drained before."""

ONLY_MONITORING = Response(
    HTTPStatus.NOT_FOUND,
    b"This port is only for monitoring: /health, /livez, /readyz, /version and /metrics.\n",
)


@mutable
class HttpServer:
    """Routes HTTP/1.1 requests, and owns the HTTP-only ports and all HTTP connections, so that it can close them."""

    _monitoring: Monitoring
    _origins: Origins
    _open_channel: OpenChannel
    """Opens the channels by which the JSON API calls the services."""
    _etcd: EtcdServices
    _budget: MemoryBudget
    _has_gateway: bool = True
    """Whether any port serves the JSON API."""
    _calls: HttpCalls | None = None
    """Set if the machine is a gRPC service."""
    connections: "OrderedSet[HttpConnection]" = field(default_factory=OrderedSet)
    descriptor_max: int = field(default_factory=highest_for_clients)
    _api: "JsonApi | None" = None
    _servers: list[asyncio.Server | TlsListener] = field(default_factory=list)
    _bound: list[socket.socket] = field(default_factory=list)

    def connect(self, *, has_api: bool = True) -> "HttpConnection":
        """Returns the protocol of a new connection."""
        return self.connect_to(partial(self._answer, has_api), self._open_channel)

    def connect_to(self, answer: "Answer", open_channel: OpenChannel) -> "HttpConnection":
        """Like :meth:`connect`, for a port with other routes and another gRPC server."""
        from paxos_rsm.net.builtin.http1.http_connection import HttpConnection  # its first import takes 10 ms

        return HttpConnection(answer, open_channel, self.connections, self.descriptor_max, self._budget)

    async def _answer(self, has_api: bool, request: "HttpRequest") -> Response:
        if has_api and self._calls is not None and self._calls.is_call(request):
            return await self._calls.answer(request, is_admin=True)
        try:
            response = self._refusal(request, has_api) or await self._answer_allowed(request)
        except Exception as error:
            response = error_response(*status_of_error(error))
        if cors_headers := self._origins.headers(request.headers.get("origin")):
            return replace(response, headers={**response.headers, **cors_headers})
        return response

    def _refusal(self, request: "HttpRequest", has_api: bool) -> Response | None:
        path = request.path
        if not has_api and (path.startswith(("/v3", "/ui/")) or path in {"/", *PRIVATE_PATHS}):
            return ONLY_MONITORING
        if not self._has_gateway and path.startswith("/v3"):
            return NO_GATEWAY
        if is_grpc_web(request) and not path.startswith("/v3"):
            return NO_GRPC_WEB
        return self._origins.refusal(path, request.headers, is_secure=request.is_secure)

    async def _answer_allowed(self, request: "HttpRequest") -> Response:
        certificate = self._origins.certificate(request.headers, request.connection.transport)
        if not request.path.startswith("/v3"):
            authorization = request.headers.get("authorization", "")
            return await self._monitoring.answer(
                request.method, request.path, request.query, authorization, certificate
            )
        if self._api is None:
            # In a thread, because the import takes long, and the server has to answer its peers.
            module = await asyncio.to_thread(import_module, API_MODULE)
            self._api = module.JsonApi(self._etcd)
        if "cookie" in request.headers:
            headers = self._origins.without_foreign_cookies(request.headers, is_secure=request.is_secure)
            request = replace(request, headers=headers)
        return await self._api.answer(request, request.connection.channel(certificate))

    async def listen(self, urls: Iterable[str], tls: PortTls | None = None, *, has_api: bool = True) -> None:
        """Opens ports for HTTP only. URLs with https:// need ``tls``. Raises ConfigError."""
        flag = "--listen-http-urls" if has_api else "--listen-metrics-urls"
        connect = partial(self.connect, has_api=has_api)
        loop = asyncio.get_running_loop()
        for port in ports_of(urls):
            try:
                for bound in bind(port.address):
                    self._bound.append(bound)
                    if port.is_secure and tls is not None:
                        own = replace(tls, is_mixed=port.is_mixed)
                        self._servers.append(TlsListener(bound, own, connect, self.descriptor_max))
                    else:
                        self._servers.append(await loop.create_server(connect, sock=bound))
            except OSError as error:
                raise cannot_listen(error, port.url, flag, "HTTP") from None

    async def stop(self) -> None:
        """Closes the ports and all connections. May be called twice, or before ``listen``."""
        for server in self._servers:
            server.close()
        for bound in self._bound:
            bound.close()
        busy = [each.task for each in self.connections if each.task is not None and each.is_answering]
        if busy:
            await asyncio.wait(busy, timeout=CALLS_END_S)
        for connection in self.connections:
            connection.transport.close()
        if self._calls is not None:
            self._calls.close()
