"""The HTTP ports of a server on the stage."""

import asyncio
from contextlib import asynccontextmanager

from prometheus_client.parser import text_string_to_metric_families

from paxos_rsm.net.addresses import host_and_port
from tests.stage import staged

REQUEST_BYTES_MAX = 4_096
PORT, METRICS_PORT = 2381, 2382
GET = b"GET %b HTTP/1.1\r\nHost: h\r\n\r\n"
LAST = b"GET %b HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n"
LIVE, VERSION = GET % b"/livez", GET % b"/version"
OK = b"HTTP/1.1 200 OK"


class HttpStage:
    def __init__(self, stage):
        self.stage = stage
        self.server = stage.server._services.ports.http
        self.budget = stage.server._services.ports.grpc.calls.budget

    async def connect(self, port=PORT):
        """Returns the reader and the writer of a new connection."""
        return await asyncio.open_connection(self.stage.host.address, port)

    async def said(self, *parts, port=PORT):
        """Sends these bytes one after the other. Returns everything the server sends until it closes the connection."""
        reader, writer = await self.connect(port)
        for part in parts:
            writer.write(part)
            await writer.drain()
            await asyncio.sleep(0)
        answer = await reader.read()
        writer.close()
        return answer


@asynccontextmanager
async def http_stage(**settings):
    """``settings`` are fields of ServerConfig."""
    ports = {
        "listen_http_urls": (f"http://0.0.0.0:{PORT}",),
        "listen_metrics_urls": (f"http://0.0.0.0:{METRICS_PORT}",),
    }
    async with staged(settings=ports | settings, request_bytes_max=REQUEST_BYTES_MAX) as stage:
        yield HttpStage(stage)


async def scrape(stage):
    """Returns all samples of the server's /metrics."""
    reader, writer = await asyncio.open_connection(*host_and_port(stage.endpoint))
    writer.write(LAST % b"/metrics")
    families = text_string_to_metric_families((await reader.read()).partition(b"\r\n\r\n")[2].decode())
    return [sample for family in families for sample in family.samples]
