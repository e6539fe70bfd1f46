"""Calls to single servers. The tests of the commands have their output."""

import asyncio
import threading

import grpc
import pytest

from paxos_rsm._proto import kv_pb2
from paxos_rsm.cli.direct import ask, ask_any, ask_each, complete_header
from paxos_rsm.cli.failures import BadConnection
from paxos_rsm.cli.options import GlobalOptions
from paxos_rsm.errors import InvalidArgument, Unavailable
from tests.unit.cli.fake_servers import Member, serving


async def test_each_answers_for_itself():
    first, second = Member(1), Member(2)
    second.no_leader = True
    with serving(first, second):
        answers = await ask_each([second.endpoint, first.endpoint], "KV/Range", 30, key=b"k")
    assert list(answers) == [second.endpoint, first.endpoint]
    assert isinstance(answers[second.endpoint], Unavailable)
    assert str(answers[second.endpoint]) == "etcdserver: no leader"
    assert answers[first.endpoint].header.member_id == 1
    assert first.asked == [kv_pb2.RangeRequest(key=b"k")]


def test_any_goes_on_where_one_cannot_answer():
    first, second = Member(1), Member(2)
    first.no_leader = True
    with serving(first, second):
        settings = GlobalOptions(endpoints=(first.endpoint, second.endpoint), command_timeout_s=60)
        assert ask_any(settings, "KV/Range").header.member_id == 2
        second.no_leader = True
        with pytest.raises(Unavailable, match="no leader"):
            ask_any(settings, "KV/Range")
        # Every server would refuse this, so only the first one is asked.
        with pytest.raises(InvalidArgument, match=rf"{first.endpoint} does not offer Lease\.LeaseLeases"):
            ask_any(settings, "Lease/LeaseLeases")


def test_without_a_server(nobody):
    with pytest.raises(Unavailable, match=f"^{nobody}: connection refused$"):
        asyncio.run(ask(nobody, "KV/Range", 30))
    with pytest.raises(BadConnection):
        ask_any(GlobalOptions(endpoints=(nobody,), dial_timeout_s=0.1), "KV/Range")


async def test_an_answer_that_takes_too_long():
    ended = threading.Event()

    class Slow(Member):
        def Range(self, request, context):
            ended.wait(5)
            return super().Range(request, context)

    slow = Slow(1)
    try:
        with serving(slow), pytest.raises(Unavailable, match=r"no answer within 0\.2 s"):
            await ask(slow.endpoint, "KV/Range", 0.2)
    finally:
        ended.set()


async def test_a_header_stays_as_it_is_where_nobody_tells_or_it_is_not_shown():
    class Mute(Member):
        def Status(self, request, context):
            context.abort(grpc.StatusCode.UNAVAILABLE, "not now")

    member = Mute(1)
    with serving(member):
        for write_out in ("simple", "json"):
            header = kv_pb2.ResponseHeader(revision=5)
            settings = GlobalOptions(endpoints=(member.endpoint,), write_out=write_out, dial_timeout_s=30)
            await complete_header(settings, header)
            assert header == kv_pb2.ResponseHeader(revision=5)
