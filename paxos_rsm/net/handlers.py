"""Registers the handlers of a service by its descriptor."""

from collections.abc import Callable, Iterable, Mapping

from paxos_rsm.net.builtin.server_call import RpcMethod, ServerCall
from paxos_rsm.net.services import method_of


def by_path(
    services: Iterable[str], handlers: Mapping[str, Callable[[ServerCall], None]]
) -> dict[str, RpcMethod]:
    """Returns a method for each handler, under each full name of its service. Raises KeyError for a misspelt one."""
    methods = {}
    for service in services:
        for name, handler in handlers.items():
            path = f"/{service}/{name}"
            method = method_of(path)
            methods[path] = RpcMethod(handler, method.client_streaming, method.server_streaming)
    return methods
