"""``GET /overview`` and ``GET /log``: calls of the Admin service, in JSON as below ``/v3/``.

The calls carry the HTTP client's token and certificate, so the usual access control and auditing apply.
"""

import asyncio
import re
from collections.abc import Mapping, Sequence
from typing import Any

from google.protobuf.message import Message

from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.net.builtin.http1.http_responses import Response, error_response, json_response
from paxos_rsm.net.builtin.inner_channel import OpenChannel
from paxos_rsm.net.services import path_of
from paxos_rsm.util.structs import record
from paxos_rsm.v1 import admin_pb2 as pb

LOG_ENTRIES_MAX = 50
"""Maximum number of entries in a response of ``/log``."""


@record
class AdminPages:
    _open_channel: OpenChannel
    _authorization: str
    _certificate: Mapping[str, Any] | None = None

    async def overview(self, _query: object) -> Response:
        return await self._call("Admin/Overview", pb.OverviewRequest(), pb.OverviewResponse)

    async def log(self, query: Mapping[str, Sequence[str]]) -> Response:
        slot = query.get("slot", ["0"])[0]
        if not re.fullmatch("[0-9]{1,19}", slot):
            return error_response(StatusCode.INVALID_ARGUMENT, "paxos_rsm: slot must be a slot number")
        request = pb.LogRequest(slot=int(slot), backward=True, limit=LOG_ENTRIES_MAX)
        return await self._call("Admin/Log", request, pb.LogResponse)

    async def _call(self, method: str, request: Message, response_type: type[Message]) -> Response:
        metadata = (("authorization", self._authorization),) if self._authorization else ()
        with self._open_channel(None, self._certificate) as channel:
            data = await channel.unary(path_of(method), request.SerializeToString(), metadata=metadata)
        # In a thread, because the first import is slow, and a slot can hold thousands of commands.
        return await asyncio.to_thread(_as_json, response_type, data)


def _as_json(response_type: type[Message], data: bytes) -> Response:
    from paxos_rsm.server.etcd.gateway.gateway_calls import to_json

    return json_response(to_json(response_type, data))
