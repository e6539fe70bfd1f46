"""What calls hold counts in the account. Clients are played frame by frame, and read nothing unless they say so."""

import asyncio
import gzip

import pytest

from paxos_rsm.net.builtin import memory_budget as module
from paxos_rsm.net.builtin.header_blocks import encode_fields
from paxos_rsm.net.builtin.http2 import Connection
from paxos_rsm.net.builtin.http2_frames import (
    DATA,
    END_HEADERS,
    HEADERS,
    PREFACE,
    SETTINGS,
    WINDOW_UPDATE,
    frame,
)
from paxos_rsm.net.builtin.limits import MIB, SMALL_BYTES, Limits
from paxos_rsm.net.builtin.memory_budget import MemoryBudget
from paxos_rsm.net.builtin.request_unpacker import UNPACK_BYTES
from paxos_rsm.net.builtin.rpc_stream import PREFIX, prefixed
from paxos_rsm.net.builtin.server_call import RpcMethod, ServerCalls

BUDGET_BYTES = 4 * MIB


class Stage:
    """A server with a memory budget. /Hold and /Stream calls collect in ``begun``. /Read returns n bytes."""

    def __init__(self):
        self.budget = MemoryBudget(BUDGET_BYTES, BUDGET_BYTES, BUDGET_BYTES, BUDGET_BYTES)
        self.begun, self.answered, self.clients = [], [], []
        methods = {"/Hold": RpcMethod(self.begun.append), "/Read": RpcMethod(self._read)}
        methods["/Stream"] = RpcMethod(self.begun.append, takes_stream=True, gives_stream=True)
        self._calls = ServerCalls(methods, budget=self.budget)

    def _read(self, call):
        size, again = int(call.request), lambda: self._read(call)
        if not call.response_memory.waits_for_client(again) and call.response_memory.try_reserve(size, again):
            self.answered.append(call.peer())
            call.answer(bytes(size))

    def client(self, name, path, messages, *, ends=True):
        """Connects a client that begins a call with each of the messages, all in one write."""
        limits = Limits(first_window_bytes=SMALL_BYTES)
        core = Connection(limits, lambda _: None, self._calls.accept, peer=name, budget=self.budget)
        fields = [(b":method", b"POST"), (b":scheme", b"http"), (b":path", path.encode())]
        head = encode_fields([*fields, (b"content-type", b"application/grpc"), (b"grpc-encoding", b"gzip")])
        frames = [
            frame(HEADERS, END_HEADERS, 2 * number + 1, head) + frame(DATA, ends, 2 * number + 1, message)
            for number, message in enumerate(messages)
        ]
        core.receive(b"".join([PREFACE, frame(SETTINGS, 0, 0), *frames]))
        self.clients.append(core)
        return core


@pytest.fixture
async def stage():
    """A server with a budget of 4 MiB for each pool. Checks afterwards that all memory is released."""
    stage = Stage()
    yield stage
    for core in stage.clients:
        core.lost("the test is over")
    assert [pool.size_bytes for _, pool in stage.budget] == [0, 0, 0]


def packed(size):
    """Returns a gzip-compressed gRPC message of ``size`` zeros."""
    data = gzip.compress(bytes(size))
    return PREFIX.pack(1, len(data)) + data


async def turns(count=50):
    """Lets the event loop run this many turns."""
    for _ in range(count):
        await asyncio.sleep(0)


async def test_large_compressed_requests_are_unpacked_one_per_turn_within_the_budget(stage):
    stage.client("many", "/Hold", [packed(1_400_000)] * 20)
    assert not stage.begun
    await turns(1)
    assert len(stage.begun) == 1
    await turns()
    assert [len(call.request) for call in stage.begun] == [1_400_000] * 3

    # The budget is used up. A small request passes, and a large one waits for answers to free memory.
    stage.client("small", "/Hold", [packed(100)])
    assert stage.begun.pop().peer() == "small"
    stage.client("other", "/Hold", [packed(1_400_000)])
    for call in stage.begun.copy():
        call.answer(b"")
    await turns()
    assert "other" in [call.peer() for call in stage.begun]


async def test_small_compressed_requests_are_unpacked_over_several_turns(stage):
    stage.client("many", "/Hold", [packed(50_000)] * 20)
    assert len(stage.begun) == UNPACK_BYTES // 50_000 + 1
    await turns()
    assert [call.id for call in stage.begun] == list(range(1, 41, 2))  # all 20 streams, in order


async def test_a_stream_unpacks_no_further_than_its_reader_has_come(stage):
    sizes = [50_000, 1_000_000, 7, 1_000_000, 50_000]
    stage.client("a", "/Stream", [b"".join(map(packed, sizes))])
    await turns()
    assert stage.budget.requests.size_bytes < SMALL_BYTES
    (call,) = stage.begun
    assert [len(await call.read()) for _ in sizes] == sizes
    assert await call.read() is None


@pytest.mark.parametrize(
    "message", [prefixed(bytes(16_000)), prefixed(bytes(16_000))[:-1]], ids=["whole", "cut"]
)
async def test_small_requests_that_never_end_are_limited_for_all_connections_together(stage, message):
    clients = [stage.client(f"{number}", "/Hold", [message] * 100, ends=False) for number in range(6)]
    assert sum(core.unread_bytes for core in clients) < BUDGET_BYTES + 6 * 2 * SMALL_BYTES
    stage.client("other", "/Hold", [prefixed(b"small")])
    assert [call.request for call in stage.begun] == [b"small"]


async def test_clients_that_do_not_read_lose_their_large_answers_to_one_that_waits(stage, monkeypatch):
    monkeypatch.setattr(module, "CHECK_S", 0)
    silent = [stage.client(name, "/Read", [prefixed(b"1000000")] * 2) for name in "ab"]
    stage.client("large", "/Read", [prefixed(b"1000000")])
    stage.client("small", "/Read", [prefixed(b"100")])
    assert stage.answered == [*"aabb", "small"]
    await turns()
    assert stage.answered[-1] == "large"
    assert [len(core.streams) for core in silent] == [0, 2]  # only client a loses its calls


async def test_small_answers_wait_for_their_client_to_read_when_memory_is_short(stage):
    core = stage.client("a", "/Read", [prefixed(b"50000")] * 60)
    assert core.unsent_bytes < BUDGET_BYTES // 2 + SMALL_BYTES
    stage.client("other", "/Read", [prefixed(b"50000")])
    assert stage.answered[-1] == "other"
    core.receive(frame(WINDOW_UPDATE, 0, 0, (8 * MIB).to_bytes(4, "big")))
    while core.streams:
        core.pump()
        await turns(1)
    assert stage.answered.count("a") == 60


async def test_large_messages_hold_their_memory_until_their_streams_are_read(stage):
    stage.client("a", "/Stream", [packed(1_400_000)] * 10, ends=False)
    await turns()
    assert len(stage.budget.requests.waiters) == 7  # three of the ten fit, and the others are queued
    for call in stage.begun:
        assert len(await call.read()) == 1_400_000


async def test_a_client_whose_requests_wait_to_be_unpacked_is_not_slow(stage, monkeypatch):
    monkeypatch.setattr(module, "CHECK_S", 0)
    core = stage.client("many", "/Hold", [packed(1_400_000)] * 200)
    await turns()
    assert core.packed, "some have not had their turn"
    assert len(core.streams) == 200


async def test_unread_responses_with_trailers_stay_within_the_budget(stage):
    stage.client("deaf", "/Hold", [prefixed(b"")] * 20)
    for call in stage.begun:
        call.answer_with_trailers(bytes(MIB), [(b"cost", b"1")])
    assert BUDGET_BYTES < stage.budget.answers.size_bytes < BUDGET_BYTES + 2 * MIB
    assert all(call.is_over for call in stage.begun)
