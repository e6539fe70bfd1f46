"""An HTTP client for the gateway of a simulated server."""

import base64
import json
from contextlib import asynccontextmanager

import aiohttp

from paxos_rsm.store.machine.types import Range
from tests.unit.server.http_stage import PORT, http_stage


def b64(data):
    return base64.b64encode(data).decode()


class Connector(aiohttp.BaseConnector):
    """Connects through the event loop. aiohttp's own connector makes real sockets."""

    async def _create_connection(self, req, traces, timeout):
        return (await self._loop.create_connection(self._factory, req.url.host, req.url.port))[1]


class Http:
    """An HTTP client of a simulated server. ``post`` returns the status and the JSON body."""

    def __init__(self, at, session):
        self.at = at
        self.stage = at.stage
        self.session = session
        self.url = f"http://{at.stage.host.address}:{PORT}"

    async def post(self, path, value=None, **more):
        data = value if isinstance(value, bytes) else json.dumps(value or {}).encode()
        async with self.session.post(f"{self.url}{path}", data=data, **more) as response:
            assert response.content_type == "application/json"
            return response.status, json.loads(await response.read())

    async def get(self, path):
        async with self.session.get(f"{self.url}{path}") as response:
            return response.status, await response.text()

    async def put(self, key, value):
        status, body = await self.post("/v3/kv/put", {"key": b64(key), "value": b64(value)})
        assert status == 200
        return int(body["header"]["revision"])

    def keys(self, prefix):
        return self.stage.machine.execute_query(Range(prefix, prefix + b"\xff")).kvs


@asynccontextmanager
async def gateway(**settings):
    """Starts a simulated server with these settings, and yields an HTTP client of it."""
    async with http_stage(**settings) as at, aiohttp.ClientSession(connector=Connector()) as session:
        yield Http(at, session)
