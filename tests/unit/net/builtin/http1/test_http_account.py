"""Bodies of HTTP count in the server's account."""

import asyncio

import pytest

from paxos_rsm.calls.pace import Pace
from paxos_rsm.config import Tuning
from paxos_rsm.net.builtin import memory_budget as module
from paxos_rsm.net.builtin.memory_budget import Allocation
from paxos_rsm.server.client_budget import client_budget
from paxos_rsm.store.machine.types import Put
from tests.stage import simulated, until
from tests.unit.server.http_stage import http_stage

pytestmark = simulated

HEAD = b"POST /v3/kv/range HTTP/1.1\r\nHost: h\r\nConnection: close\r\n"
BODY = b'{"key": "YQ=="}'.ljust(70_000)
WITH_LENGTH = HEAD + b"Content-Length: %d\r\n\r\n%b" % (len(BODY), BODY)
IN_CHUNKS = HEAD + b"Transfer-Encoding: chunked\r\n\r\n%x\r\n%b\r\n0\r\n\r\n" % (len(BODY), BODY)


@pytest.mark.parametrize("request_text", [WITH_LENGTH, IN_CHUNKS], ids=["with length", "in chunks"])
async def test_a_large_body_waits_for_memory_and_a_small_one_does_not(request_text):
    async with http_stage() as http:
        requests = http.budget.requests
        other = Allocation(requests, "other", print)
        other.count_as_reserved(1 << 30)  # another client uses up the budget
        large = asyncio.create_task(http.said(request_text))
        await until(lambda: requests.waiters)  # the large request is queued
        assert b" 200 OK" in await http.said(HEAD + b"Content-Length: 15\r\n\r\n" + BODY[:15])
        other.release()
        assert b" 200 OK" in await large
        assert requests.size_bytes == 0


async def test_a_stalled_upload_is_disconnected_when_another_request_needs_its_memory(monkeypatch):
    monkeypatch.setattr(module, "CHECK_S", 0.001)
    async with http_stage() as http:
        requests = http.budget.requests
        slow = asyncio.create_task(http.said(WITH_LENGTH[:1_000]))  # the rest never comes
        await until(lambda: requests.large_bytes)
        Allocation(requests, "small", print).count(30 << 20)
        is_reserved = asyncio.Event()
        assert not Allocation(requests, "other", print).ask(1 << 30, is_reserved.set)
        await is_reserved.wait()
        with pytest.raises(ConnectionResetError):
            await slow


async def test_a_client_is_not_disconnected_while_the_server_converts_its_response_slowly(monkeypatch):
    async def step(_pace):
        if answers.large_bytes and not answers.waiters:  # the answer is on its way
            Allocation(answers, "small", print).count(50 << 20)
            assert not Allocation(answers, "other", print).ask(1 << 30, print)
            await until(lambda: answers.checks > 3 * module.SLOW_CHECKS)

    monkeypatch.setattr(module, "CHECK_S", 0.001)
    monkeypatch.setattr(Pace, "step", step)
    async with http_stage() as http:
        answers = http.budget.answers
        http.stage.machine.execute(Put(b"a", bytes(600_000)))
        response = await http.said(HEAD + b"Content-Length: 15\r\n\r\n" + BODY[:15])
        assert (b'"count":"1"' in response, answers.ended) == (True, 0)
        assert answers.checks


async def test_a_low_limit_for_one_session_does_not_limit_the_answers_of_all_clients():
    answers = client_budget(Tuning(results_bytes_max=64 << 10)).answers
    Allocation(answers, "backup", print).count(10 << 20)
    assert not answers.is_under_pressure
