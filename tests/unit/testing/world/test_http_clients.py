"""aiohttp and httpx between two processes of a simulated world."""

import asyncio

import aiohttp
import httpx
from aiohttp import web

from tests.unit.testing.world.worlds import play

PORT = 8080


async def serve():
    """Answers with the request."""

    async def answer(request):
        return web.Response(body=b"echo " + await request.read())

    app = web.Application()
    app.router.add_post("/", answer)
    runner = web.AppRunner(app)
    await runner.setup()
    await web.TCPSite(runner, "0.0.0.0", PORT).start()
    await asyncio.Event().wait()


async def ask_with_aiohttp():
    """Sends one request to a host name. aiohttp resolves it and creates its own socket."""
    async with (
        aiohttp.ClientSession() as session,
        session.post(f"http://server:{PORT}/", data=b"a") as answer,
    ):
        return await answer.read()


async def ask_with_httpx():
    """Sends one request with httpx."""
    async with httpx.AsyncClient(trust_env=False) as client:
        return (await client.post(f"http://server:{PORT}/", content=b"h")).content


def test_http_between_two_processes():
    async def program(world):
        world.process(serve, name="server")
        await world.sleep(1)
        assert await world.process(ask_with_aiohttp) == b"echo a"
        assert await world.process(ask_with_httpx) == b"echo h"

    play(program)
