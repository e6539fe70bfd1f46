"""Streams of JSON pass through nginx with its default settings, while they are still open."""

import httpx

from paxos_rsm.testing import LocalCluster
from tests.integration.waiting import TIMEOUT_S
from tests.interop.proxies import plain_nginx
from tests.support.parcels import FOLLOW, Parcels


class EndlessParcels(Parcels):
    """Its stream waits after its responses."""

    def _fail(self, request, context):
        context.retry_on_change()


async def first_part(cluster, folder, path, body, kind):
    async with (
        plain_nginx(cluster["n1"].client_port, folder) as port,
        httpx.AsyncClient(base_url=f"http://127.0.0.1:{port}", trust_env=False, timeout=TIMEOUT_S) as client,
        client.stream("POST", path, content=body, headers={"content-type": kind}) as response,
    ):
        return await anext(response.aiter_bytes())


async def test_a_watch_of_etcds_json_api(tmp_path):
    with LocalCluster(1) as cluster:
        body = b'{"create_request": {"key": "YQ=="}}'
        assert b'"created":true' in await first_part(cluster, tmp_path, "/v3/watch", body, "application/json")


async def test_a_connect_stream(tmp_path):
    with LocalCluster(1, machine=EndlessParcels) as cluster:
        body = b'\0\0\0\0\x0a{"size":1}'
        part = await first_part(cluster, tmp_path, FOLLOW, body, "application/connect+json")
        assert part == b'\0\0\0\0\x0c{"size":"1"}'
