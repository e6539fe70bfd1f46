"""Runs a server on a thread, for a program without asyncio: ``python -m examples.outbox.threaded``.

It is a cluster of one, on the ports of the first member.
"""

import asyncio
import threading
from collections.abc import Coroutine
from dataclasses import replace
from typing import Any, TypeVar

from examples.outbox.members import config
from examples.outbox.outbox import Outbox
from paxos_rsm import Server

T = TypeVar("T")


async def start() -> Server:
    """A server must be created on the thread of its event loop."""
    server = Server(replace(config(1, size=1), data_dir="outbox-alone"), machine=Outbox())
    await server.start()
    return server


def main() -> None:
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()

    def call(coroutine: Coroutine[Any, Any, T]) -> T:
        return asyncio.run_coroutine_threadsafe(coroutine, loop).result()

    server = call(start())
    try:
        print(call(server.submit(b"add hello", timeout_s=30)))
    finally:
        call(server.stop())


if __name__ == "__main__":
    main()
