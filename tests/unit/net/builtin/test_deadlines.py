"""The deadlines of calls at the server, in simulated time."""

import asyncio

import pytest

from paxos_rsm.net.builtin.header_blocks import Head
from paxos_rsm.net.builtin.http2 import Connection
from paxos_rsm.net.builtin.limits import Limits
from paxos_rsm.net.builtin.metadata import encode_timeout
from paxos_rsm.net.builtin.server_call import TIMER_DELAY_S, RpcMethod, ServerCalls
from tests.stage import simulated

pytestmark = simulated

FIELDS = (b":method", b"POST"), (b":path", b"/a/B"), (b"content-type", b"application/grpc")


def begin(calls, timeout_s):
    call = calls.accept(Connection(Limits(), lambda _: None, calls.accept), 1)
    call.head_received(Head((*FIELDS, (b"grpc-timeout", encode_timeout(timeout_s)))), ended=False)
    return call


@pytest.mark.parametrize("timeout_s", [0, 0.01, TIMER_DELAY_S, 2 * TIMER_DELAY_S, 0.21, 30])
async def test_each_deadline_ends_its_call_on_time(timeout_s):
    calls = ServerCalls({"/a/B": RpcMethod(print)})

    async def lasts_s(delay_s):
        await asyncio.sleep(delay_s)
        call, ended = begin(calls, timeout_s), asyncio.Event()
        call.on_cancelled = ended.set
        await ended.wait()
        return calls.now() - call.began_at

    durations = await asyncio.gather(*map(lasts_s, (0, 0.07, 0.1, 0.5)))
    assert durations == pytest.approx([timeout_s] * 4, abs=0.001)


async def test_a_quick_call_gets_no_timer_and_is_not_kept():
    calls = ServerCalls({"/a/B": RpcMethod(print)})
    call = begin(calls, 30)
    call.answer(b"")
    assert not calls.untimed
    await asyncio.sleep(2 * TIMER_DELAY_S)
    assert call.timer is None
