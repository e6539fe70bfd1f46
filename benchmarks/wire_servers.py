"""Measures the processor time of a unary gRPC call in a server process, with our wire layer and with alternatives.

    python -m benchmarks.wire_servers     # after pip install grpclib jh2 httpunk, to compare with these, too

All servers answer the same request of ``h2load`` with a constant, 64 calls in flight on one connection.
"""

import argparse
import asyncio
import importlib
import statistics
import subprocess
import sys
from collections.abc import Awaitable, Callable
from concurrent import futures
from typing import IO, TYPE_CHECKING, Any, cast

from benchmarks.peers.unary import PUT, h2load
from benchmarks.run import cpu_s

if TYPE_CHECKING:
    from paxos_rsm.net.builtin.server_call import ServerCall

SERVICE, METHOD = "etcdserverpb.KV", "Put"
ANSWER = bytes(20)
MESSAGE = b"\0" + len(ANSWER).to_bytes(4, "big") + ANSWER
HEAD = [(":status", "200"), ("content-type", "application/grpc")]
TRAILERS = [("grpc-status", "0")]
HOST = "127.0.0.1"
IN_FLIGHT = 64

Report = Callable[[int], None]
"""Called with the port when the server listens."""


async def answer(_request: bytes, _context: Any) -> bytes:
    return ANSWER


def handler(behaviour: Any) -> Any:
    """Returns the service for servers with grpcio's interface."""
    import grpc

    methods: dict[str, Any] = {METHOD: grpc.unary_unary_rpc_method_handler(behaviour)}
    return grpc.method_handlers_generic_handler(SERVICE, methods)


# ---- the servers -------------------------------------------------------------------------------------------------


async def run(server: Any, report: Report) -> None:
    """Runs a server with the interface of ``grpc.aio``."""
    port = server.add_insecure_port(f"{HOST}:0")
    await server.start()
    report(port)
    await server.wait_for_termination()


async def run_ours(begin: "Callable[[ServerCall], None]", report: Report) -> None:
    from paxos_rsm.net.builtin.rpc_server import RpcServer
    from paxos_rsm.net.builtin.server_call import RpcMethod, ServerCalls

    server = RpcServer(ServerCalls({f"/{SERVICE}/{METHOD}": RpcMethod(begin)}))
    port = server.add_port(f"{HOST}:0")
    await server.start()
    report(port)
    await asyncio.Event().wait()


async def wire(report: Report) -> None:
    async def answer_call(call: "ServerCall") -> None:
        call.answer(ANSWER)

    await run_ours(lambda call: call.run(answer_call), report)


async def wire_direct(report: Report) -> None:
    await run_ours(lambda call: call.answer(ANSWER), report)


async def grpc_aio(report: Report) -> None:
    import grpc

    await run(grpc.aio.server(handlers=(handler(answer),)), report)


async def grpc_threads(report: Report) -> None:
    import grpc

    server = grpc.server(futures.ThreadPoolExecutor(4), handlers=[handler(lambda _request, _context: ANSWER)])
    port = server.add_insecure_port(f"{HOST}:0")
    server.start()
    report(port)
    await asyncio.Event().wait()


async def grpclib(report: Report) -> None:
    const = importlib.import_module("grpclib.const")
    codec = importlib.import_module("grpclib.encoding.base").CodecBase
    server_type = importlib.import_module("grpclib.server").Server

    async def behaviour(stream: Any) -> None:
        await stream.recv_message()
        await stream.send_message(ANSWER)

    class Service:
        def __mapping__(self) -> dict[str, Any]:
            kind = const.Cardinality.UNARY_UNARY
            return {f"/{SERVICE}/{METHOD}": const.Handler(behaviour, kind, bytes, bytes)}

    class Codec(codec):  # type: ignore[misc, valid-type]
        __content_subtype__ = "proto"

        def encode(self, message: bytes, _type: Any) -> bytes:
            return message

        def decode(self, data: bytes, _type: Any) -> bytes:
            return data

    server = server_type([Service()], codec=Codec())
    await server.start(HOST, 0)
    report(server._server.sockets[0].getsockname()[1])
    await server.wait_closed()


async def httpunk(report: Report) -> None:
    """Runs httpunk, which uses hyper's HTTP/2 in Rust with asyncio."""
    protocol: Any = importlib.import_module("httpunk.asyncio").H2ServerProtocol

    class Protocol(protocol):  # type: ignore[misc]
        async def handle(self, request: Any) -> None:
            await request.read()
            await request.respond(200, headers=dict(HEAD[1:]), body=MESSAGE, trailers=dict(TRAILERS))

    await listen(Protocol, report)


def on_h2(package: str) -> Callable[[Report], Awaitable[None]]:
    """Returns a minimal server with h2, or with a package that has the same interface."""

    async def serve(report: Report) -> None:
        connections = importlib.import_module(f"{package}.connection")
        events = importlib.import_module(f"{package}.events")
        config = importlib.import_module(f"{package}.config").H2Configuration(client_side=False)

        class Protocol(asyncio.Protocol):
            def connection_made(self, transport: Any) -> None:
                self.transport = transport
                self.core = connections.H2Connection(config)
                self.core.initiate_connection()

            def data_received(self, data: bytes) -> None:
                for event in self.core.receive_data(data):
                    if isinstance(event, events.DataReceived):
                        self.core.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
                    elif isinstance(event, events.StreamEnded):
                        self.core.send_headers(event.stream_id, HEAD)
                        self.core.send_data(event.stream_id, MESSAGE)
                        self.core.send_headers(event.stream_id, TRAILERS, end_stream=True)
                self.transport.write(self.core.data_to_send())

        await listen(Protocol, report)

    return serve


async def listen(protocol: Callable[[], asyncio.BaseProtocol], report: Report) -> None:
    server = await asyncio.get_running_loop().create_server(protocol, HOST, 0)
    report(server.sockets[0].getsockname()[1])
    await server.serve_forever()


SERVERS: dict[str, tuple[str, Callable[[Report], Awaitable[None]]]] = {
    "paxos_rsm.net.builtin, callback": ("hpack", wire_direct),
    "paxos_rsm.net.builtin, coroutine": ("hpack", wire),
    "httpunk": ("httpunk", httpunk),
    "jh2": ("jh2", on_h2("jh2")),
    "h2": ("h2", on_h2("h2")),
    "grpclib": ("grpclib", grpclib),
    "grpcio, 4 threads": ("grpc", grpc_threads),
    "grpc.aio": ("grpc", grpc_aio),
}
"""Servers by name, each with the package that it needs."""


# ---- measuring ---------------------------------------------------------------------------------------------------


def call_us(name: str, calls: int) -> float:
    """Returns the microseconds of processor time per call. Raises RuntimeError if calls fail."""
    command = [sys.executable, "-m", "benchmarks.wire_servers", "--serve", name]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            endpoint = f"{HOST}:{int(cast(IO[str], process.stdout).readline())}"
            h2load(endpoint, f"KV/{METHOD}", PUT, "-c1", f"-m{IN_FLIGHT}", f"-n{calls // 10}")
            before = cpu_s(process.pid)
            load = h2load(endpoint, f"KV/{METHOD}", PUT, "-c1", f"-m{IN_FLIGHT}", f"-n{calls}")
            used = cpu_s(process.pid) - before
        finally:
            process.terminate()
    if load.succeeded != calls or load.body_bytes != calls * len(MESSAGE):
        raise RuntimeError(f"{name} answered {load.succeeded} of {calls} calls, {load.body_bytes} bytes")
    return used / calls * 1e6


def is_installed(package: str) -> bool:
    try:
        importlib.import_module(package)
    except ImportError:
        return False
    return True


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--calls", type=int, default=10_000)
    parser.add_argument("--serve", choices=SERVERS, help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if arguments.serve:
        asyncio.run(_serve(SERVERS[arguments.serve][1]))
        return
    present = [name for name, (package, _) in SERVERS.items() if is_installed(package)]
    found: dict[str, list[float]] = {name: [] for name in present}
    for _ in range(arguments.rounds):
        for name in present:
            found[name].append(call_us(name, arguments.calls))
    print(f"{'server':26} {'µs per call':>11} {'lowest–highest':>16}")
    for name, values in sorted(found.items(), key=lambda each: statistics.median(each[1])):
        print(f"{name:26} {statistics.median(values):11.0f} {min(values):9.0f}–{max(values):.0f}")
    for name in SERVERS.keys() - found.keys():
        print(f"{name:26} not installed")


async def _serve(server: Callable[[Report], Awaitable[None]]) -> None:
    await server(lambda port: print(port, flush=True))


if __name__ == "__main__":
    main()
