"""gRPC's test service on our server, which takes no handlers of grpcio."""

from collections.abc import AsyncIterator, Mapping
from typing import Any, NoReturn

from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.net.builtin.header_blocks import encode_fields
from paxos_rsm.net.builtin.metadata import encode_metadata
from paxos_rsm.net.builtin.server_call import RpcMethod, ServerCall, ServerCalls
from tests.interop.service import TestService, add_to_server

__all__ = ["calls_of"]


def calls_of(service: TestService) -> ServerCalls:
    """Returns the methods of the test service in the form that our server takes."""
    handlers = _Handlers()
    add_to_server(service, handlers)
    return ServerCalls(handlers.methods)


class _Handlers:
    """Collects the methods from generated code."""

    def __init__(self) -> None:
        self.methods: dict[str, RpcMethod] = {}

    def add_generic_rpc_handlers(self, _handlers: Any) -> None:
        """Does nothing: the methods are also registered by name."""

    def add_registered_method_handlers(self, service: str, handlers: Mapping[str, Any]) -> None:
        self.methods |= {f"/{service}/{name}": _method(each) for name, each in handlers.items()}


class _Aborted(Exception):
    pass


class _Context:
    def __init__(self, call: ServerCall) -> None:
        self._call = call
        self.status = StatusCode.OK, ""
        self.trailing: Any = ()
        self.invocation_metadata = call.invocation_metadata

    async def send_initial_metadata(self, metadata: Any) -> None:
        self._call.send_first_head(encode_fields(encode_metadata(metadata)))

    def set_trailing_metadata(self, metadata: Any) -> None:
        self.trailing = metadata

    async def abort(self, code: Any, details: str) -> NoReturn:
        self.status = StatusCode(code.value[0]), details
        raise _Aborted


def _method(handler: Any) -> RpcMethod:
    takes_stream, gives_stream = handler.request_streaming, handler.response_streaming
    kinds = (handler.unary_unary, handler.unary_stream, handler.stream_unary, handler.stream_stream)
    behaviour = next(filter(None, kinds))
    decode, encode = handler.request_deserializer, handler.response_serializer

    async def requests(call: ServerCall) -> AsyncIterator[Any]:
        while (data := await call.read()) is not None:
            yield decode(data)

    async def answer(call: ServerCall) -> None:
        context = _Context(call)
        request = requests(call) if takes_stream else decode(call.request)
        try:
            if gives_stream:
                async for response in behaviour(request, context):
                    await call.write(encode(response))
            else:
                response = encode(await behaviour(request, context))
                if not (call.initial_sent or context.trailing):
                    call.answer(response)
                    return
                await call.write(response)
        except _Aborted:
            pass
        call._finish(*context.status, encode_metadata(context.trailing))

    return RpcMethod(lambda call: call.run(answer), takes_stream, gives_stream)
