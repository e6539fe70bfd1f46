"""A server's HTTP on a free port, in front of etcd's services."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial

from paxos_rsm.local.ports import PortHolder
from paxos_rsm.server.http_responses import json_response
from paxos_rsm.server.http_server import HttpServer
from paxos_rsm.server.monitoring import Monitoring
from paxos_rsm.server.origins import Origins
from paxos_rsm.wire.inner_channel import InnerChannel
from tests.unit.server.recipes import Stage, staged

REQUEST_BYTES_MAX = 4_096
GET = b"GET %b HTTP/1.1\r\nHost: h\r\n\r\n"
LAST = b"GET %b HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n"
LIVE, VERSION = GET % b"/livez", GET % b"/version"
OK = b"HTTP/1.1 200 OK"


class Metrics:
    """Metrics that are as long as those of a server."""

    async def text(self):
        return b"# HELP a metric\n" * 1_000


async def overview(authorization, _certificate):
    return json_response({"authorization": authorization})


@dataclass
class HttpStage:
    stage: Stage
    server: HttpServer
    port: int
    metrics_port: int

    async def said(self, *parts, port=0):
        """Sends these bytes one after the other. Returns everything the server sends until it closes the connection."""
        reader, writer = await asyncio.open_connection("127.0.0.1", port or self.port)
        for part in parts:
            writer.write(part)
            await writer.drain()
            await asyncio.sleep(0)
        answer = await asyncio.wait_for(reader.read(), 30)
        writer.close()
        return answer


@asynccontextmanager
async def http_stage(*, leader=True, origins=frozenset(), hosts=(), has_gateway=True):
    async with staged(leader=leader, request_bytes_max=REQUEST_BYTES_MAX) as stage:
        monitoring = Monitoring(stage.etcd.maintenance, Metrics, overview)
        server = HttpServer(
            monitoring,
            Origins(origins, hosts),
            partial(InnerChannel, stage.server),
            stage.etcd,
            stage.server.calls.account,
            has_gateway,
        )
        with PortHolder() as ports:
            port, metrics_port = ports.take(2)
            await server.listen([f"http://127.0.0.1:{port}"])
            await server.listen([f"http://127.0.0.1:{metrics_port}"], has_api=False)
            try:
                yield HttpStage(stage, server, port, metrics_port)
            finally:
                stage.etcd.stop()
                await server.stop()
