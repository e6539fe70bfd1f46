"""gRPC's interoperability cases in this process, with grpcio's channel and our server, and the other way round.

``make test-interop`` runs them with other versions and languages, over TLS and through proxies.
"""

from contextlib import asynccontextmanager

import grpc
import pytest

from paxos_rsm.net.builtin.rpc_server import RpcServer
from tests.interop.cases import CASES
from tests.interop.grpcio_client import OPTIONS, GrpcioClient
from tests.interop.our_server import calls_of
from tests.interop.service import TestService, add_to_server
from tests.interop.wire_client import WireClient


@asynccontextmanager
async def serving(server):
    """Starts a server on a free port. Yields its target."""
    add_port = server.add_port if isinstance(server, RpcServer) else server.add_insecure_port
    target = f"127.0.0.1:{add_port('127.0.0.1:0')}"
    await server.start()
    try:
        yield target
    finally:
        await server.stop(None)


@pytest.mark.slow
@pytest.mark.parametrize("name", CASES)
async def test_grpcio_at_our_server(name):
    async with serving(RpcServer(calls_of(TestService()))) as target, GrpcioClient(target) as client:
        await CASES[name](client)


@pytest.mark.slow
@pytest.mark.parametrize("name", CASES)
async def test_our_channel_at_grpcio(name):
    server = grpc.aio.server(options=OPTIONS)
    add_to_server(TestService(), server)
    async with serving(server) as target, WireClient(target) as client:
        await CASES[name](client)
