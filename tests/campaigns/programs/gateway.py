"""The JSON API over HTTP/1.1, with the same clients as ``store``."""

import itertools
from typing import TypeVar

import aiohttp
from google.protobuf import json_format
from google.protobuf.message import Message

from paxos_rsm.client.kv.commands import get_of, put_of, range_bounds, range_of, range_request
from paxos_rsm.client.kv.txn import txn_result
from paxos_rsm.errors import Unavailable, UnknownOutcome
from paxos_rsm.v1 import kv_pb2 as pb
from tests.campaigns.programs.store import draw_tuning, judged_load

M = TypeVar("M", bound=Message)

NOT_EXECUTED = ("etcdserver: no leader", "etcdserver: too many requests", "etcdserver: server stopped")


class HttpClient:
    """The methods of AsyncClient that the load uses.

    It does not retry. After a failure, the next call uses another server.
    """

    def __init__(self, endpoints, timeout_s):
        self._endpoints = itertools.cycle(endpoints)
        self._endpoint = next(self._endpoints)
        self._http = aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(timeout_s))

    async def close(self):
        await self._http.close()

    async def put(self, key, value, *, prev_kv=False):
        request = pb.PutRequest(key=key.encode(), value=value.encode(), prev_kv=prev_kv)
        return put_of(await self._post("put", request, pb.PutResponse()))

    async def get(self, key):
        request = pb.RangeRequest(key=key.encode())
        return get_of(request.key, await self._post("range", request, pb.RangeResponse()))

    async def range(self, *, prefix):
        request = range_request(range_bounds(None, None, prefix))
        return range_of(await self._post("range", request, pb.RangeResponse()))

    async def txn(self, compares, success, failure=()):
        request = pb.TxnRequest(
            compare=[each.message for each in compares],
            success=[each.message for each in success],
            failure=[each.message for each in failure],
        )
        answer = await self._post("txn", request, pb.TxnResponse())
        return txn_result(pb.KvResult(txn=answer).SerializeToString(), success, failure)

    async def _post(self, method, request, answer):
        url = f"http://{self._endpoint}/v3/kv/{method}"
        try:
            async with self._http.post(url, json=json_format.MessageToDict(request)) as response:
                said = await response.json()
        except (aiohttp.ClientError, TimeoutError) as error:
            self._endpoint = next(self._endpoints)
            kind = Unavailable if isinstance(error, aiohttp.ClientConnectorError) else UnknownOutcome
            raise kind(repr(error)) from error
        if response.ok:
            return json_format.ParseDict(said, answer)
        raise (Unavailable if said["message"] in NOT_EXECUTED else UnknownOutcome)(said["message"])


async def gateway(world, work_s):
    """Clients use the store over HTTP."""
    cluster = await world.cluster(3, tuning=draw_tuning(world))
    async with judged_load(world, cluster, HttpClient):
        await world.sleep(work_s)
