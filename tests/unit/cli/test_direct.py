"""Calls to single servers. The tests of the commands have their output.

``tap.says`` sets the response of a server to a method. ``nobody`` is an endpoint without a server.
"""

import asyncio

import pytest

from paxos_rsm._proto import kv_pb2
from paxos_rsm.cli.direct import ask, ask_any, ask_each, complete_header
from paxos_rsm.cli.failures import BadConnection
from paxos_rsm.cli.options import GlobalOptions
from paxos_rsm.errors import InvalidArgument, Unavailable
from paxos_rsm.wire.codes import StatusCode
from tests.unit.cli.helpers import NO_LEADER, refused, run


def test_ask_each_returns_a_response_or_an_error_for_each_endpoint(start):
    first, second = start(2)
    second.tap.says("Range", NO_LEADER)
    answers = asyncio.run(ask_each([second.endpoint, first.endpoint], "KV/Range", 30, key=b"k"))
    assert list(answers) == [second.endpoint, first.endpoint]
    assert isinstance(answers[second.endpoint], Unavailable)
    assert str(answers[second.endpoint]) == "etcdserver: no leader"
    assert answers[first.endpoint].header.member_id == first.config.member_id
    assert first.tap.received == [kv_pb2.RangeRequest(key=b"k")]


def test_ask_any_tries_the_next_endpoint_only_if_one_is_unavailable(start):
    first, second = start(2)
    first.tap.says("Range", NO_LEADER)
    settings = GlobalOptions(endpoints=(first.endpoint, second.endpoint))
    assert ask_any(settings, "KV/Range", key=b"k").header.member_id == second.config.member_id
    second.tap.says("Range", NO_LEADER)
    with pytest.raises(Unavailable, match="no leader"):
        ask_any(settings, "KV/Range", key=b"k")
    # Every server would refuse this, so only the first one is asked.
    first.tap.says("LeaseLeases", (StatusCode.UNIMPLEMENTED, "Method not found!"))
    with pytest.raises(InvalidArgument, match=rf"{first.endpoint} does not offer Lease\.LeaseLeases"):
        ask_any(settings, "Lease/LeaseLeases")


@pytest.mark.slow
def test_a_failed_change_of_access_control_mentions_an_unanswered_attempt(start, monkeypatch):
    monkeypatch.setattr("paxos_rsm.client.transport.endpoints.dialled_first", list)
    first, second = start(2)
    for method in ("RoleAdd", "RoleGet"):
        first.tap.says(method, None)
    both = "--endpoints", f"{first.endpoint},{second.endpoint}"
    assert run(*both, "role", "add", "app").output == "Role app created\n"
    warning, error = run(*both, "role", "add", "app").stderr.splitlines()
    assert "earlier attempt" in warning
    assert "already exists" in error
    assert "may have taken effect" in run("role", "add", "app").stderr

    # Neither a read nor a refused connection changes anything.
    assert "not found" in refused(*both, "role", "get", "other", code=1)
    closed_first = "--endpoints", f"127.0.0.1:1,{second.endpoint}"
    for login in ((), ("--user", "ann:secret")):
        assert "already exists" in refused(*closed_first, *login, "role", "add", "app", code=1)


def test_without_a_server(nobody):
    with pytest.raises(Unavailable, match=f"^{nobody}: connection refused$"):
        asyncio.run(ask(nobody, "KV/Range", 30))
    with pytest.raises(BadConnection):
        ask_any(GlobalOptions(endpoints=(nobody,), dial_timeout_s=0.1), "KV/Range")


def test_an_answer_that_takes_too_long(server):
    server.hold()
    with pytest.raises(Unavailable, match=r"no answer within 0\.2 s"):
        asyncio.run(ask(server.endpoint, "KV/Range", 0.2, key=b"k"))


def test_a_header_is_unchanged_if_it_is_not_printed_or_no_server_can_complete_it(server):
    server.tap.says("Status", NO_LEADER)
    for write_out in ("simple", "json"):
        header = kv_pb2.ResponseHeader(revision=5)
        asyncio.run(complete_header(GlobalOptions(write_out=write_out), header))
        assert header == kv_pb2.ResponseHeader(revision=5)
