"""Presents a client certificate for a browser. Headless Chromium has no flag for one, and nobody to choose it."""

import asyncio
import threading
from contextlib import contextmanager, suppress


async def _copy(reader, writer):
    try:
        while data := await reader.read(1 << 16):
            writer.write(data)
            await writer.drain()
    finally:
        writer.transport.abort()


@contextmanager
def tls_tunnel(port, authority, name):
    """Yields a free port with TLS, whose connections continue to ``port`` with the certificate of the user ``name``."""
    context = authority.client(name).for_client()

    async def forward(reader, writer):
        server_reader, server_writer = await asyncio.open_connection("127.0.0.1", port, ssl=context)
        with suppress(asyncio.CancelledError):  # when the tunnel ends
            await asyncio.gather(
                _copy(reader, server_writer), _copy(server_reader, writer), return_exceptions=True
            )

    with asyncio.Runner() as runner:
        server = runner.run(
            asyncio.start_server(forward, "127.0.0.1", 0, ssl=authority.server().for_server())
        )
        loop = runner.get_loop()
        thread = threading.Thread(target=loop.run_forever)
        thread.start()
        try:
            yield server.sockets[0].getsockname()[1]
        finally:
            loop.call_soon_threadsafe(loop.stop)
            thread.join()
            server.close()
