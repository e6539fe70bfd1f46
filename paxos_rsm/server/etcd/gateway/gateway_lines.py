"""Converts the responses of a call to lines of JSON while their bytes arrive.

A small response is converted at once. A large one is converted field by field, in steps, and only as fast as its
client reads. So the gateway never holds a whole large response, in either form.
"""

import base64
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from typing import Any

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from paxos_rsm.net.builtin.codes import RpcError, StatusCode
from paxos_rsm.net.builtin.http1.http_responses import json_line
from paxos_rsm.net.builtin.inner_channel import InnerCall
from paxos_rsm.net.builtin.rpc_stream import PREFIX_BYTES
from paxos_rsm.server.etcd.gateway.gateway_calls import to_json
from paxos_rsm.util.varint import VARINT_BYTES_MAX, field_at
from paxos_rsm.v1 import kv_pb2 as pb

STEP_BYTES = 32 * 1024
"""Maximum size of the fields that one step converts, in some milliseconds."""
BASE64_STEP_BYTES = 3 * 64 * 1024
"""Maximum bytes of one large field that a step converts. Base64 needs a multiple of three."""
PART_BYTES = 256 * 1024
"""A longer line is yielded in parts of about this size."""


class JsonLines:
    """Reads the responses of a call."""

    def __init__(self, call: InnerCall, step: Callable[[], Awaitable[None]]) -> None:
        """``step`` waits for the turn of the next step."""
        self._call = call
        self._step = step
        self._received = bytearray()

    async def parts(self, message_type: type[Message], *, is_stream: bool) -> AsyncGenerator[bytes, None]:
        """Yields the lines. Only the last part of a line ends with a line feed. Raises RpcError."""
        while await self._buffer_at_least(PREFIX_BYTES):
            size = int.from_bytes(self._received[1:PREFIX_BYTES], "big")
            del self._received[:PREFIX_BYTES]
            line = b'{"result":' if is_stream else b""
            if size <= STEP_BYTES:
                line += json_line(to_json(message_type, await self._read(size)))
            else:
                text = bytearray(line)
                async for piece in self._object(message_type, size):
                    text += piece
                    if len(text) >= PART_BYTES:
                        yield bytes(text)
                        text.clear()
                line = bytes(text)
            yield line + (b"}\n" if is_stream else b"\n")

    async def _object(self, message_type: type[Message], size: int) -> AsyncIterator[bytes]:
        """Yields the JSON of a large message in pieces. Relies on the elements of a repeated field being adjacent."""
        yield b"{"
        previous: Any = None
        while size:
            await self._step()
            ahead = min(size, STEP_BYTES)
            await self._buffer_at_least(ahead)
            number, start, end = field_at(self._received, 0)
            field: Any = message_type.DESCRIPTOR.fields_by_number[number]
            yield b"," if field is previous else _separator(previous, field)
            previous = field
            if end > STEP_BYTES and field.type in (FieldDescriptor.TYPE_MESSAGE, FieldDescriptor.TYPE_BYTES):
                self._take(start)
                async for piece in self._large_field(field, end - start):
                    yield piece
            else:
                end = self._end_of_run(number, end, ahead)
                text = json_line(_value_of(field, message_type, await self._read(end)))
                yield text[1:-1] if field.is_repeated else text  # a run of elements goes without its brackets
            size -= end
        yield b"]}" if previous.is_repeated else b"}"

    async def _large_field(self, field: Any, size: int) -> AsyncIterator[bytes]:
        """Yields the JSON of one large field in pieces: a nested message, or bytes in base64."""
        if field.message_type is not None:
            async for piece in self._object(GetMessageClass(field.message_type), size):
                yield piece
            return
        yield b'"'
        for at in range(0, size, BASE64_STEP_BYTES):
            await self._step()
            yield base64.b64encode(await self._read(min(BASE64_STEP_BYTES, size - at)))
        yield b'"'

    def _end_of_run(self, number: int, end: int, limit: int) -> int:
        """Returns the end of the fields with this number that follow ``end`` and fit into ``limit``."""
        while end + 2 * VARINT_BYTES_MAX <= limit:
            following, _, after = field_at(self._received, end)
            if following != number or after > limit:
                break
            end = after
        return end

    async def _buffer_at_least(self, size: int) -> bool:
        """Waits for this number of bytes. Returns False if the call ends first."""
        while len(self._received) < size:
            data = await self._call.take()
            if data is None:
                return False
            self._received += data
        return True

    async def _read(self, size: int) -> bytes:
        if len(self._received) < size and not await self._buffer_at_least(size):
            raise RpcError(StatusCode.INTERNAL, "the call ended in the middle of a response")
        return self._take(size)

    def _take(self, size: int) -> bytes:
        data = bytes(self._received[:size])
        del self._received[:size]
        return data


def _value_of(field: Any, message_type: type[Message], data: bytes) -> Any:
    """Returns the JSON value of ``field``, the only field in ``data``. Key-values are converted by hand, for speed."""
    if not field.is_repeated or field.message_type is not pb.KeyValue.DESCRIPTOR:
        return to_json(message_type, data)[field.name]
    return [
        {
            part.name: base64.b64encode(value).decode() if type(value) is bytes else str(value)
            for part, value in kv.ListFields()
        }
        for kv in getattr(message_type.FromString(data), field.name)
    ]


def _separator(previous: Any, field: Any) -> bytes:
    """Returns the JSON between the last value of one field, if there is any, and the first value of the next."""
    closing = "" if previous is None else "]," if previous.is_repeated else ","
    return f'{closing}"{field.name}":{"[" * field.is_repeated}'.encode()
