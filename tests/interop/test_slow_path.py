"""A slow link to the server: 200 Mbit/s and a round trip of 50 ms. Flow control must not slow it down further."""

import json
import sys
import time
from collections.abc import AsyncIterator, Callable

import pytest_asyncio

from paxos_rsm.testing.local import proxy
from paxos_rsm.testing.local.ports import PortHolder
from tests.interop.cases import LARGE_BYTES, SERVICE, body_size, simple_request
from tests.interop.conftest import Ours
from tests.interop.processes import running
from tests.interop.service import messages
from tests.interop.wire_client import WireClient

BYTES_PER_S = 25_000_000
ONE_WAY_MS = 25
ANSWER_S_MAX = 0.8
"""Seconds for the response. Its bytes take 0.64 s, and the round trip 0.05 s."""
TRIES = 5


@pytest_asyncio.fixture
async def far_port(ours: Ours) -> AsyncIterator[int]:
    """Our server behind a slow link."""
    with PortHolder() as ports:
        (port,) = ports.take(1)
        # In a separate process, so that it does not compete with the server and the client.
        async with running(sys.executable, "-P", proxy.__file__) as process:
            assert process.stdin is not None
            assert process.stdout is not None
            slow = {
                "do": "set",
                "ways": [["far", 0], ["far", 1]],
                "delay_ms": ONE_WAY_MS,
                "bytes_per_s": BYTES_PER_S,
            }
            for request in ({"ports": {"far": [port, ours.port]}}, {"changes": [slow]}):
                process.stdin.write(json.dumps(request).encode() + b"\n")
                assert "answer" in json.loads(await process.stdout.readline())
            yield port


async def test_an_answer_of_16_mb_takes_little_longer_than_its_bytes(
    far_port: int, tell: Callable[[str], None]
) -> None:
    times_s = []
    async with WireClient(f"127.0.0.1:{far_port}") as client:
        await client.unary(SERVICE + "EmptyCall", b"")
        for _ in range(TRIES):
            began = time.perf_counter()
            response = await client.unary(SERVICE + "UnaryCall", simple_request(LARGE_BYTES, 0))
            times_s.append(time.perf_counter() - began)
            assert body_size(response, messages.SimpleResponse) == LARGE_BYTES
    tell(f"16 MB at 200 Mbit/s and 50 ms: {min(times_s):.3f} s, at worst {max(times_s):.3f} s")
    assert min(times_s) > LARGE_BYTES / BYTES_PER_S, "the link is not slow"
    assert min(times_s) <= ANSWER_S_MAX
