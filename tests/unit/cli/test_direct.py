"""Calls to single servers. The tests of the commands have their output.

``tap.says`` sets the response of a server to a method. ``nobody`` is an endpoint without a server.
"""

import asyncio

import pytest

from paxos_rsm.cli.direct import ask, ask_any, ask_each, complete_header
from paxos_rsm.cli.failures import BadConnection
from paxos_rsm.cli.options import GlobalOptions
from paxos_rsm.errors import InvalidArgument, Unavailable
from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.v1 import kv_pb2, maintenance_pb2
from tests.unit.cli.helpers import NO_LEADER, refused, run

pytestmark = pytest.mark.slow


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


@pytest.fixture
def pair(start, monkeypatch):
    """Two servers, and the option with which a command asks them in this order."""
    monkeypatch.setattr("paxos_rsm.client.transport.endpoints.dialled_first", list)
    first, second = start(2)
    return first, second, f"--endpoints={first.endpoint},{second.endpoint}"


@pytest.mark.parametrize(
    ("line", "method"),
    [
        ("role add app", "RoleAdd"),
        ("user grant-role ann app", "UserGrantRole"),
        ("role grant-permission app read k", "RoleGrantPermission"),
        ("auth disable", "AuthDisable"),
    ],
)
def test_an_unanswered_change_is_not_repeated_at_another_server(pair, line, method):
    first, second, both = pair
    first.tap.says(method, None)
    result = run(both, *line.split())
    assert result.exit_code == 1
    assert "may have taken effect" in result.stderr
    assert (len(first.tap.calls_of(method)), len(second.tap.calls_of(method))) == (1, 0)


def test_an_unanswered_disarming_is_not_repeated_at_another_server(pair):
    first, second, both = pair
    first.tap.says("Alarm", maintenance_pb2.AlarmResponse(alarms=[{"alarm": "CORRUPT"}]), None)
    assert "may have taken effect" in run(both, "alarm", "disarm").stderr
    assert not second.tap.calls_of("Alarm")


def test_a_change_avoids_a_server_that_cannot_confirm_its_leader(pair):
    first, _, both = pair
    first.tap.says("AuthStatus", None)
    assert run(both, "role", "add", "app").output == "Role app created\n"
    assert not first.tap.calls_of("RoleAdd")
    assert "already exists" in refused(both, "role", "add", "app", code=1)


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
