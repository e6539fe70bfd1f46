"""The theatre with FastAPI. The long timeout gives a new cluster time to form."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from fastapi import FastAPI
from theatre import Seats, server, tls

from paxos_rsm import AsyncClient


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    async with server, AsyncClient(server.endpoint, tls=tls, timeout_s=30) as client:
        app.state.seats = client.object(Seats)
        yield


app = FastAPI(lifespan=lifespan)


@app.post("/seats/{seat}")
async def book(seat: int, guest: str) -> str:
    await app.state.seats.call(Seats.book, seat, guest)
    return "booked"
