"""The options of all TCP connections of running servers and their clients, read from the live sockets."""

import asyncio
import os
import socket
from contextlib import AsyncExitStack, suppress
from dataclasses import replace

import pytest

from paxos_rsm import AsyncClient
from paxos_rsm.testing import InProcessCluster
from paxos_rsm.testing.local.ports import PortHolder
from paxos_rsm.testing.local.proxy import Proxy


def connections():
    """Returns for each TCP connection that this process has: its own port, the other one, and if it sends at once."""
    found = []
    for name in os.listdir("/proc/self/fd"):
        with suppress(OSError):
            each = socket.socket(fileno=os.dup(int(name)))
            with each:
                if each.family == socket.AF_INET and each.type == socket.SOCK_STREAM:
                    sends_at_once = each.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY) != 0
                    found.append((each.getsockname()[1], each.getpeername()[1], sends_at_once))
    return found


@pytest.mark.slow
@pytest.mark.skipif(not os.path.isdir("/proc/self/fd"), reason="lists sockets as only Linux does")
async def test_every_connection_has_tcp_nodelay(authority):
    """With Nagle's algorithm, an event after an answer would wait for the client's delayed acknowledgement."""
    files = authority.server()
    async with AsyncExitStack() as stack:
        secure, metrics, link = stack.enter_context(PortHolder()).take(3)
        cluster = InProcessCluster(2)
        server = cluster["n1"]
        plain = int(server.endpoint.rpartition(":")[2])
        peers = [int(each.config.listen_peer_urls[0].rpartition(":")[2]) for each in cluster]
        server.config = replace(
            server.config,
            listen_client_urls=(*server.config.listen_client_urls, f"https://127.0.0.1:{secure}"),
            listen_metrics_urls=(f"http://127.0.0.1:{metrics}",),
            cert_file=str(files.cert_file),
            key_file=str(files.key_file),
        )
        await stack.enter_async_context(cluster)

        # Connect to every kind of port: through a proxy, with TLS, and with HTTP.
        proxy = Proxy({"client>n1": (link, plain)}, seed=1)
        await proxy.listen()
        stack.callback(proxy.links["client>n1"].refuse)
        for endpoint, more in ((secure, {"tls": authority.client()}), (link, {})):
            client = await stack.enter_async_context(AsyncClient(f"127.0.0.1:{endpoint}", **more))
            await client.put("greeting", "hello")
        for port in (plain, secure, metrics):
            tls = authority.client().for_client() if port == secure else None
            reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=tls)
            stack.callback(writer.close)
            writer.write(b"GET /health HTTP/1.1\r\nHost: localhost\r\n\r\n")
            assert b"200" in await reader.readline()

        found = connections()
        accepting = {own for own, _, _ in found} & {plain, secure, metrics, link, *peers}
        assert accepting == {plain, secure, metrics, link, *peers}, (
            "a port without a connection shows nothing"
        )
        assert [each for each in found if not each[2]] == []
