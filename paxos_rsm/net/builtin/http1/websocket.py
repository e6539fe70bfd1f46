"""A websocket (RFC 6455) on a connection of HTTP/1.1. wsproto knows the frames.

Two tasks run until one of them ends::

    frames --> _read: pings, the close frame --> text, a line end after each message --> answer
    frames <-- _write: a text message for each <----------------------------------------/

Neither task keeps a backlog. A client that sends faster than ``answer`` reads has to wait, and ``answer`` waits for a
client that reads slowly. Messages are passed on in parts, so ``answer`` limits their size.
"""

import asyncio
import re
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing
from functools import partial
from http import HTTPStatus
from typing import TypeAlias

from wsproto.connection import SERVER, Connection, ConnectionState
from wsproto.events import CloseConnection, Event, Message, Ping, TextMessage
from wsproto.frame_protocol import CloseReason
from wsproto.utilities import generate_accept_token

from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.net.builtin.http1.http_connection import HttpConnection, HttpRequest
from paxos_rsm.net.builtin.http1.http_responses import Response, error_response
from paxos_rsm.util.tasks import start_task

VERSION = "13"
KEY = re.compile(r"[A-Za-z0-9+/]{22}==")
"""16 bytes in base64."""

Conversation: TypeAlias = Callable[[AsyncIterator[bytes]], AsyncGenerator[bytes, None]]
"""Reads what the client sends, and yields the messages for it, in parts of ASCII. A line feed ends a message."""


def accept(request: HttpRequest, answer: Conversation, subprotocol: str = "") -> Response:
    """Returns the response to the opening handshake (RFC 6455, 4.2)."""
    headers = request.headers
    key = headers.get("sec-websocket-key", "")
    has_body = request.size_bytes or "transfer-encoding" in headers
    if request.method != "GET" or has_body or not KEY.fullmatch(key):
        message = "a websocket opens with a GET that has a Sec-WebSocket-Key and no body"
        return error_response(StatusCode.INVALID_ARGUMENT, message)
    if headers.get("sec-websocket-version") != VERSION:
        message, status = f"this server speaks version {VERSION} of websockets", HTTPStatus.UPGRADE_REQUIRED
        return error_response(
            StatusCode.INVALID_ARGUMENT, message, status, {"Sec-WebSocket-Version": VERSION}
        )
    fields = {
        "Upgrade": "websocket",
        "Connection": "Upgrade",
        "Sec-WebSocket-Accept": generate_accept_token(key.encode()).decode(),
    }
    if subprotocol:
        fields["Sec-WebSocket-Protocol"] = subprotocol
    successor = partial(_Websocket(request.connection).serve, answer)
    return Response(HTTPStatus.SWITCHING_PROTOCOLS, headers=fields, successor=successor)


class _Websocket:
    """The server's side of an open websocket. It queues at most one received part, so a fast client has to wait."""

    def __init__(self, connection: HttpConnection) -> None:
        self._connection = connection
        self._frames = Connection(SERVER)
        self._parts: asyncio.Queue[bytes] = asyncio.Queue(1)
        self._sending = asyncio.Lock()
        """A large frame leaves in steps, and a pong must not get between them."""
        self._closing = CloseConnection(CloseReason.NORMAL_CLOSURE)
        """The last frame that the server sends."""

    async def serve(self, answer: Conversation) -> None:
        """Runs the websocket until either side ends it. Raises TimeoutError if the client stops reading."""
        tasks = [start_task(work) for work in (self._read(), self._write(answer(self._received())))]
        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        except asyncio.CancelledError as error:
            error.__traceback__ = None  # since Python 3.14, a frame of wait() forms a cycle with this task
            raise
        finally:
            for task in tasks:
                task.cancel()
        await asyncio.gather(*done)
        await self._send(self._closing)

    async def _read(self) -> None:
        """Queues the client's messages and answers its pings, until it closes the websocket."""
        while True:
            self._frames.receive_data(await self._connection.receive())
            for event in self._frames.events():
                if isinstance(event, CloseConnection):  # wsproto reports an invalid frame this way, too
                    self._closing = event.response()
                    return
                if isinstance(event, Ping):
                    await self._send(event.response())
                elif isinstance(event, Message):
                    part = event.data.encode() if isinstance(event.data, str) else bytes(event.data)
                    await self._parts.put(part + b"\n" if event.message_finished else part)
                await asyncio.sleep(0)  # other work gets its turn between small frames

    async def _received(self) -> AsyncIterator[bytes]:
        while True:
            yield await self._parts.get()

    async def _write(self, messages: AsyncGenerator[bytes, None]) -> None:
        """Sends each part as a text frame. A part that ends with a line feed completes its message."""
        async with aclosing(messages):
            async for part in messages:
                if self._frames.state is ConnectionState.OPEN:
                    text = part.removesuffix(b"\n").decode()
                    await self._send(TextMessage(text, message_finished=part.endswith(b"\n")))

    async def _send(self, event: Event) -> None:
        frame = self._frames.send(event)
        async with self._sending:
            await self._connection.send(frame)
