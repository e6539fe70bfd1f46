"""A FastAPI application that is the member ``$MEMBER``. Slow work runs in a pool, where it cannot block the server."""

import asyncio
import multiprocessing
import os
import textwrap
from collections.abc import AsyncIterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import asynccontextmanager

from fastapi import FastAPI, Request

from examples.outbox.members import config
from examples.outbox.outbox import Outbox, deliver
from paxos_rsm import Server


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[dict[str, object]]:
    outbox = Outbox()
    # After a SIGKILL, forked workers would keep uvicorn's own port open.
    with ProcessPoolExecutor(2, multiprocessing.get_context("spawn")) as pool:
        async with Server(config(int(os.environ["MEMBER"])), machine=outbox) as server:
            delivering = asyncio.create_task(deliver(server, outbox))
            yield {"server": server, "pool": pool}
            delivering.cancel()


app = FastAPI(lifespan=lifespan)


@app.post("/messages")
async def add(text: str, request: Request) -> int:
    body = await asyncio.wrap_future(request.state.pool.submit(textwrap.fill, text))  # your slow work
    return int(await request.state.server.submit(f"add {body}".encode()))
