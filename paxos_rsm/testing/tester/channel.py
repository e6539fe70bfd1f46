"""The channel that a ServiceTester gives to stubs."""

from collections.abc import Callable
from typing import Any, NoReturn

from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.services.callers.channel import ServiceChannel, rpc_error
from paxos_rsm.services.messages import calls
from paxos_rsm.services.messages.schema import schema_of
from paxos_rsm.testing.tester.instances import ServiceInstances
from paxos_rsm.testing.tester.link import TesterLink

__tracebackhide__ = True  # pytest: show the line of the test, because the error is in the service


class TesterChannel(ServiceChannel):
    """Treats calls as a member treats those of a plain gRPC client.

    It refuses private methods, and runs methods with ``@not_replicated`` outside the log. For all other methods, it
    drops the metadata that the class does not list, and adds the caller's name.
    """

    def __init__(self, instances: ServiceInstances[Any], caller: str | None) -> None:
        self._instances = instances
        self._service: Any = type(instances.first)
        self._listed_keys = calls.logged_keys(instances.first.metadata_keys)
        self._caller_name = caller
        super().__init__(instances, metadata_keys=[*self._listed_keys, calls.CALLER])

    def stream_unary(self, path: str = "", *_arguments: Any, **_options: Any) -> Callable[..., Any]:
        """Supports a stream of requests only for a method with ``@not_replicated``."""
        method = schema_of(self._service).unreplicated.get(path)
        if method is None:
            return _refuse_stream
        if method.is_stream:
            return self.unary_stream(path)
        return self.unary_unary(path)

    stream_stream = stream_unary

    def _function(self, path: str, finish: Callable[[Any], Any]) -> Callable[..., Any]:
        call_replicated = super()._function(path, finish)
        schema = schema_of(self._service)

        def call(request: Any, timeout: float | None = None, metadata: Any = None, **_options: Any) -> Any:
            if path in schema.private_paths:
                raise rpc_error(StatusCode.UNIMPLEMENTED, calls.PRIVATE)
            unreplicated = schema.unreplicated.get(path)
            if unreplicated is None:
                return call_replicated(request, timeout, self._logged_metadata(metadata or ()))
            link = TesterLink(self._instances, unreplicated, request, timeout)
            return finish(link.responses(self._service, metadata or (), self._caller_name))

        return call

    def _logged_metadata(self, metadata: Any) -> list[Any]:
        listed = [entry for entry in metadata if entry[0] in self._listed_keys]
        if self._caller_name:
            return [(calls.CALLER, self._caller_name), *listed]
        return listed


def _refuse_stream(*_arguments: Any, **_options: Any) -> NoReturn:
    """Fails as at a member, where the method is the cause, and not the channel."""
    raise rpc_error(StatusCode.UNIMPLEMENTED, calls.NO_STREAMS)
