"""Admits the HTTP requests for the methods of a user's service, at the client port and at the service port."""

from dataclasses import replace
from http import HTTPStatus
from typing import TYPE_CHECKING

from paxos_rsm.calls.hosting import HttpMethods, MachinePort
from paxos_rsm.config import ServerConfig
from paxos_rsm.net.builtin.http1.http_responses import Response
from paxos_rsm.net.builtin.http1.origins import CallerOrigins, Origins

if TYPE_CHECKING:
    from paxos_rsm.net.builtin.http1.http_connection import HttpRequest

NO_GATEWAY = Response(HTTPStatus.NOT_FOUND, b"The JSON API is turned off (--enable-grpc-gateway).\n")
NO_GRPC_WEB = Response(
    HTTPStatus.UNSUPPORTED_MEDIA_TYPE,
    b"gRPC-Web is not served. Call a service by gRPC or the Connect protocol.\n",
)


def is_grpc_web(request: "HttpRequest") -> bool:
    return request.headers.get("content-type", "").lower().startswith("application/grpc-web")


class HttpCalls:
    """Checks the origin of an HTTP request, and passes it to a method of the user's service.

    The service port sends every request here, so that it never exposes the server's other pages and APIs.
    """

    def __init__(self, port: MachinePort, config: ServerConfig, own_urls: tuple[str, ...]) -> None:
        self._port = port
        self._is_enabled = config.enable_grpc_gateway
        # `--cors '*'` is older than these calls. An upgrade must not open the methods to every page.
        self._admins = Origins(set(config.cors) - {"*"}, config.host_whitelist, own_urls)
        self._callers = CallerOrigins(config.service_cors, config.host_whitelist)
        self._methods: HttpMethods | None = None

    def is_call(self, request: "HttpRequest") -> bool:
        """Whether a request at the client port is meant for the service, even with a misspelt path."""
        service, _, method = request.path[1:].partition("/")
        is_like_call = request.method == "POST" and method != "" and not service.startswith("v3")
        return is_like_call or service in self._port.service_names

    async def answer(self, request: "HttpRequest", *, is_admin: bool = False) -> Response:
        origins = self._admins if is_admin else self._callers
        connection = request.connection
        if refusal := origins.refusal("", request.headers, is_secure=request.is_secure):
            return refusal
        if not self._is_enabled:
            response = NO_GATEWAY
        elif request.method == "OPTIONS" and "origin" in request.headers:
            response = Response(HTTPStatus.OK)
        elif is_grpc_web(request):
            response = NO_GRPC_WEB
        else:
            self._methods = self._methods or self._port.open_http()
            channel = connection.channel(connection.transport.get_extra_info("peercert"))
            response = await self._methods.answer(request, channel)
        if cors_headers := origins.headers_of_call(request.headers, response):
            return replace(response, headers={**response.headers, **cors_headers})
        return response

    def close(self) -> None:
        if self._methods is not None:
            self._methods.close()
