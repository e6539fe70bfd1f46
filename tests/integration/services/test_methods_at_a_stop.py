"""A stopping member lets its methods outside the log finish, and never invites a retry that repeats a command."""

from queue import SimpleQueue
from threading import Event

import httpx
import pytest

from tests.integration.services import desks
from tests.integration.services.desks import KEY, status_of
from tests.integration.waiting import TIMEOUT_S, eventually
from tests.support.desk import Slip

member, script = desks.member, desks.script

STOPPING = "paxos_rsm.services.unreplicated.stopping"


@pytest.fixture(autouse=True)
def _patient_cleanup(monkeypatch):
    """A busy machine may need more than the usual second."""
    monkeypatch.setattr(f"{STOPPING}.CLEANUP_S", TIMEOUT_S / 4)
    monkeypatch.setattr(f"{STOPPING}.STREAMS_S", 0)


def await_refusals(member, http, script):
    """Calls on an open connection until the stopping member refuses, and returns that response."""
    script(lambda request, *_: request)
    responses = []

    def is_refused():
        responses.append(http.post(f"http://{member.address}/desk.Desk/Other", json={}))
        return not responses[-1].is_success

    eventually(is_refused, "refusal")
    return responses[-1]


@pytest.fixture
def http(member):
    with httpx.Client(timeout=TIMEOUT_S) as client:
        client.post(f"http://{member.address}/desk.Desk/Count", json={})
        yield client


def test_new_json_calls_are_refused_while_a_method_and_its_callback_finish(member, script, http):
    began, paid = Event(), Event()

    @script
    def _(request, context, own):
        context.add_callback(lambda: own.Put(Slip(text="callback")))
        began.set()
        paid.wait(TIMEOUT_S)
        return own.Put(request)

    call = member.stub.One.future(Slip(text="paid"))
    assert began.wait(TIMEOUT_S)
    stopped = member.stop()
    refusal = await_refusals(member, http, script).json()
    paid.set()
    stopped.result(TIMEOUT_S)
    assert (refusal["code"], refusal["message"][:12]) == ("unavailable", "not executed")
    assert (call.result().number, member.machine.texts) == (1, ["paid", "callback"])


def test_a_short_stream_finishes(member, script, http, monkeypatch):
    monkeypatch.setattr(f"{STOPPING}.STREAMS_S", TIMEOUT_S)
    may_finish = Event()

    @script
    def _(request, _context, own):
        yield request
        may_finish.wait(TIMEOUT_S)
        yield own.Put(request)

    next(stream := member.stub.Down(Slip()))
    stopped = member.stop()
    await_refusals(member, http, script)
    may_finish.set()
    assert [each.number for each in stream] == [1]
    stopped.result(TIMEOUT_S)


@pytest.mark.parametrize(
    ("before", "metadata", "status", "later_command"),
    [
        ("nothing", (), "UNAVAILABLE", "UNAVAILABLE"),
        ("a command", (), "UNKNOWN", "OK"),
        ("a command", KEY, "UNAVAILABLE", "CANCELLED"),
        ("a response", (), "UNAVAILABLE", "OK"),
        ("a response", KEY, "UNAVAILABLE", "OK"),
    ],
)
def test_an_ended_stream_cleans_up_unless_a_retry_would_repeat_that(
    member, script, before, metadata, status, later_command
):
    waits, outcomes = Event(), SimpleQueue()

    @script
    def _(request, _context, own):
        if before != "nothing":
            own.Put(request)
        if before == "a response":
            yield request
        try:
            waits.set()
            own.Await(Slip(text="never"))
        finally:
            outcomes.put(status_of(own.Put, Slip(text="later")))

    stream = member.stub.Down(Slip(), metadata=metadata)
    assert waits.wait(TIMEOUT_S)
    stopped = member.stop()
    assert (status_of(list, stream), outcomes.get(timeout=TIMEOUT_S)) == (status, later_command)
    stopped.result(TIMEOUT_S)
    assert ("later" in member.machine.texts) == (later_command == "OK")


@pytest.mark.parametrize("grace_s", [0.1, 0])
def test_a_method_that_outlasts_the_grace_does_not_hide_its_command(member, script, grace_s):
    may_end = Event()
    script(lambda request, _, own: own.Put(request) and may_end.wait(TIMEOUT_S) and request)
    call = member.stub.One.future(Slip())
    eventually(lambda: member.machine.texts, "command")
    try:
        member.stop(grace_s).result(TIMEOUT_S)
    finally:
        may_end.set()
    assert call.code().name == "UNKNOWN"
