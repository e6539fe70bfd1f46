"""Peers that send arbitrary bytes, and links that are slow or broken."""

from contextlib import asynccontextmanager
from random import Random

from paxos_rsm.net.builtin.channel import Channel
from paxos_rsm.net.builtin.rpc_server import RpcServer
from paxos_rsm.net.builtin.server_call import RpcMethod, ServerCalls
from paxos_rsm.slot_log.transport.peer_link import STREAM_METHOD
from paxos_rsm.testing.local.proxy import Link


@asynccontextmanager
async def calling(port):
    """Opens a stream to the peer port that accepts any bytes."""
    channel = Channel(f"127.0.0.1:{port}")
    try:
        yield await channel.stream(STREAM_METHOD)
    finally:
        await channel.close()


@asynccontextmanager
async def serving(port, converse):
    """Starts a server at a peer's address that answers streams as the test wants."""

    async def answer(call):
        await converse(call)
        call.finish()

    server = RpcServer(ServerCalls({STREAM_METHOD: RpcMethod(lambda call: call.run(answer), True, True)}))
    server.add_port(f"127.0.0.1:{port}")
    await server.start()
    try:
        yield
    finally:
        await server.stop(None)


@asynccontextmanager
async def forwarding(port, target):
    """Forwards the connections of a port through a proxy, which can hold and throttle them."""
    link = Link(port, target, Random(1))
    await link.listen()
    try:
        yield link
    finally:
        link.refuse()


def hold(link, is_held=True):
    """Lets nothing pass and closes no connection, like a host without power."""
    for way in link.ways:
        way.set({"held": is_held})
    link.changed()
