"""Runs the cases on our own channel."""

import ssl
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Self

from paxos_rsm.net.builtin.channel import Channel, ChannelCall, ChannelOptions
from paxos_rsm.net.builtin.codes import RpcError
from paxos_rsm.net.builtin.metadata import decode_metadata
from tests.interop.cases import CallEnded, Metadata

__all__ = ["WireClient"]


@contextmanager
def _translated() -> Iterator[None]:
    """Converts errors of our channel to CallEnded."""
    try:
        yield
    except RpcError as error:
        raise CallEnded(error.code, error.details, error.never_processed) from None


class _Call:
    def __init__(self, call: ChannelCall) -> None:
        self._call = call

    async def send(self, message: bytes) -> None:
        with _translated():
            await self._call.write(message)

    async def half_close(self) -> None:
        self._call.done_writing()

    async def read(self) -> bytes | None:
        with _translated():
            return await self._call.read()

    def cancel(self) -> None:
        self._call.cancel()

    async def initial_metadata(self) -> Metadata:
        return decode_metadata(self._call.initial.fields) if self._call.initial else ()

    async def trailing_metadata(self) -> Metadata:
        return self._call.trailing


class WireClient:
    def __init__(self, target: str, tls: ssl.SSLContext | None = None) -> None:
        self._channel = Channel(target, ChannelOptions(tls=tls))

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._channel.close()

    async def unary(
        self,
        path: str,
        request: bytes,
        *,
        metadata: Metadata = (),
        timeout_s: float | None = None,
        gzip: bool = False,
    ) -> bytes:
        """``gzip`` has no effect, because the channel does not compress requests."""
        with _translated():
            return await self._channel.unary(path, request, metadata=tuple(metadata), timeout_s=timeout_s)

    async def stream(self, path: str, *, metadata: Metadata = (), timeout_s: float | None = None) -> _Call:
        with _translated():
            return _Call(await self._channel.stream(path, metadata=tuple(metadata), timeout_s=timeout_s))
