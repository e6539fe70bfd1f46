"""Service discovery: callers find all running copies of a service, and share their requests among them.

Start a cluster, two copies of a service, and a caller, each in its own terminal::

    paxos-rsm cluster
    python examples/discovery.py serve 127.0.0.1:8001
    python examples/discovery.py serve 127.0.0.1:8002
    python examples/discovery.py call

Each copy joins a group under its address, and callers observe the group. A killed copy stays a member until its lease
expires. Until then, callers that cannot connect to it use another copy.
"""

import asyncio
import contextlib
import random
import sys

from paxos_rsm import AsyncClient


async def serve(address: str) -> None:
    """Runs a copy of the service ``hello``, which answers each line with a greeting."""

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        async for name in reader:
            writer.write(b"hello " + name.strip() + f", from {address}\n".encode())
            await writer.drain()
        writer.close()

    host, _, port = address.rpartition(":")
    async with (
        await asyncio.start_server(answer, host, int(port)),
        AsyncClient() as kv,
        kv.group("services/hello", address, ttl_s=5),
    ):
        await asyncio.Event().wait()  # until Ctrl-C


async def greet(addresses: list[str]) -> str:
    """Sends a request to a random copy, or to another one if that cannot be reached."""
    for address in random.sample(addresses, len(addresses)):
        host, _, port = address.rpartition(":")
        with contextlib.suppress(OSError):  # includes timeouts
            async with asyncio.timeout(5):
                reader, writer = await asyncio.open_connection(host, int(port))
                with contextlib.closing(writer):
                    writer.write(b"anna\n")
                    if answer := await reader.readline():
                        return answer.decode().strip()
    return "no copy of the service answers"


async def call() -> None:
    """Sends a request each second, and prints the answers."""
    async with AsyncClient() as kv, kv.group("services/hello") as copies:
        while True:
            print(await greet(list(copies.members)), flush=True)
            await asyncio.sleep(1)


if __name__ == "__main__":
    with contextlib.suppress(KeyboardInterrupt):
        asyncio.run(serve(sys.argv[2]) if sys.argv[1:2] == ["serve"] else call())
