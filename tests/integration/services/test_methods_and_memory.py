"""While memory is short, a member keeps the requests of working methods, but not permanently."""

from concurrent.futures import ThreadPoolExecutor
from threading import Event, Thread

import httpx
import pytest

from paxos_rsm.config import Tuning
from paxos_rsm.net.builtin import memory_budget
from paxos_rsm.net.builtin.limits import MIB
from paxos_rsm.services.unreplicated import threads as method_threads
from tests.integration.services import desks
from tests.integration.services.desks import running_member
from tests.integration.waiting import TIMEOUT_S, eventually
from tests.support.desk import Slip

script = desks.script

CALLS = 12
LARGE = Slip(text="x" * MIB)


@pytest.fixture
def member(tmp_path, monkeypatch):
    """It has memory for fewer than ``CALLS`` large requests."""
    monkeypatch.setattr(memory_budget, "CHECK_S", 0.01)
    with running_member(tmp_path / "data", tuning=Tuning(pending_bytes_max=8 * MIB)) as each:
        yield each


@pytest.fixture
def checks(monkeypatch):
    """Gets an entry for each search for slow clients."""
    found, end_slow = [], memory_budget.MemoryPool._end_slow
    monkeypatch.setattr(memory_budget.MemoryPool, "_end_slow", lambda pool: found.append(end_slow(pool)))
    return found


def call_with_a_large_request(member, kind):
    if kind == "http":
        headers = {"Content-Type": "application/proto"}
        url = f"http://{member.address}/desk.Desk/One"
        return httpx.post(
            url, content=LARGE.SerializeToString(), headers=headers, timeout=TIMEOUT_S
        ).is_success
    if kind == "upload":
        return member.stub.Up(iter([LARGE])) == Slip()
    return member.stub.One(LARGE) == Slip()


@pytest.mark.parametrize("kind", ["unary", "upload", "http"])
def test_a_burst_waits_for_working_methods(member, script, checks, monkeypatch, kind):
    monkeypatch.setattr(memory_budget, "METHOD_CHECKS", 1_000_000)
    # Only a working method is under test, and not a client that a busy machine slows down.
    monkeypatch.setattr(memory_budget, "SLOW_CHECKS", 50)
    monkeypatch.setattr("paxos_rsm.net.builtin.http1.http_connection.LASTING_S", 0)
    may_end = Event()

    @script
    def _(request, *_):
        may_end.wait(TIMEOUT_S)
        if kind == "upload":
            list(request)
        return Slip()

    with ThreadPoolExecutor(CALLS) as threads:
        calls = [threads.submit(call_with_a_large_request, member, kind) for _ in range(CALLS)]
        try:
            eventually(lambda: len(checks) > 4 or any(each.done() for each in calls), "shortage")
        finally:
            may_end.set()
        assert [each.result() for each in calls] == [True] * CALLS


@pytest.mark.parametrize(("waits_for", "blamed"), [("its work", "method"), ("a change", "client")])
def test_endless_methods_give_up_their_memory(member, script, monkeypatch, waits_for, blamed):
    monkeypatch.setattr(memory_budget, "METHOD_CHECKS", 20 if waits_for == "its work" else 1_000_000)
    may_end = Event()
    if waits_for == "its work":
        script(lambda *_: may_end.wait(TIMEOUT_S) and Slip())
    else:
        script(lambda _request, _context, own: own.Await(Slip(text="never")))
    calls = [member.stub.One.future(LARGE) for _ in range(CALLS)]
    try:
        eventually(
            lambda: any(each.done() and each.code().name == "UNAVAILABLE" for each in calls), "ended call"
        )
        ended = next(each for each in calls if each.done() and each.code().name == "UNAVAILABLE")
        assert f"whose {blamed}" in ended.details()
    finally:
        may_end.set()
        for each in calls:
            each.cancel()


def test_a_burst_hands_each_response_to_the_budget_before_it_makes_the_next(member, script, monkeypatch):
    made, answered, uncounted = [], [], []
    answer = method_threads._answer

    class QuickThread(Thread):
        """Has ended before the event loop goes on, as that of a quick method usually has."""

        def start(self):
            super().start()
            self.join()

    @script
    def _(*_):
        uncounted.append(len(made) - len(answered))
        made.append(True)
        return LARGE

    monkeypatch.setattr(method_threads, "Thread", QuickThread)
    monkeypatch.setattr(method_threads, "_answer", lambda *arguments: answered.append(answer(*arguments)))
    calls = [member.stub.One.future(Slip()) for _ in range(CALLS)]
    assert [each.result() for each in calls] == [LARGE] * CALLS
    assert uncounted == [0] * CALLS
