"""What the metrics and ``doctor`` say about scheduled commands and tasks."""

import asyncio

from paxos_rsm.grpcio import scheduled
from paxos_rsm.server.monitoring.problems import problems_of
from paxos_rsm.services.machine.service_machine import parts_of
from paxos_rsm.services.port.hosting import ServiceFigures
from paxos_rsm.slot_log.replica.handle import ReplicaHandle
from tests.stage import simulated, staged, until
from tests.support.outbox import Outbox, without_threads
from tests.support.till import ADD, call_of
from tests.unit.server.http_stage import scrape
from tests.unit.server.monitoring.reports import NOW, server

pytestmark = simulated


async def gauge(stage, name):
    """Returns its value for each method."""
    samples = [each for each in await scrape(stage) if each.name == f"paxos_rsm_{name}"]
    assert {each.labels["grpc_service"] for each in samples} <= {"Outbox"}
    return {each.labels["grpc_method"]: each.value for each in samples}


async def findings(stage):
    servers = (await stage.call("Admin/Overview")).servers
    problems = problems_of(servers, stage.machine.time_ms)
    return [each for each in problems if "Outbox" in each.text]


def attempts(stage, method):
    return sum(each.get("attempts", 0) for each in vars(stage.machine)[method].values())


async def test_a_task_is_reported_from_its_fifth_failure_until_it_succeeds(tmp_path):
    async with staged(without_threads()) as stage:
        await stage.server.submit(call_of(ADD, note=str(tmp_path / "missing/file")))
        await until(lambda: attempts(stage, "send") >= 2)
        assert await gauge(stage, "pending_calls") == {"book": 0, "send": 1}
        assert await findings(stage) == []

        await until(lambda: attempts(stage, "send") >= 6)
        assert await gauge(stage, "failing_calls") == {"book": 0, "send": 1}
        [finding] = await findings(stage)
        assert finding.alert == "PaxosCallsStuck"
        assert "Outbox/send keeps failing" in finding.text
        assert "runbook.md#scheduled-calls-are-stuck" in finding.remedy

        (tmp_path / "missing").mkdir()
        await until(lambda: stage.machine.booked)
        assert await findings(stage) == []
        assert await gauge(stage, "pending_calls") == {"book": 0, "send": 0}


async def test_a_scheduled_command_that_has_failed_once_gives_one_finding():
    async with staged(without_threads()) as stage:
        await stage.server.submit(call_of(ADD, note="bad", cents=1))
        await until(lambda: attempts(stage, "book"))
        [finding] = await findings(stage)
        assert finding.alert == "PaxosCallsStuck"
        assert "Outbox/book keeps failing" in finding.text


async def test_a_task_that_waits_for_a_place_is_late_after_a_minute():
    async with staged(without_threads()) as stage:
        for note in ("hang", "waits"):
            await stage.server.submit(call_of(ADD, note=note))
        await asyncio.sleep(50)
        assert await findings(stage) == []
        await asyncio.sleep(15)
        [finding] = await findings(stage)
        assert "late" in finding.text
        assert 60 < (await gauge(stage, "pending_calls_overdue_seconds"))["send"] < 70


async def test_a_scheduled_command_is_overdue_only_by_its_own_calls(monkeypatch):
    class Expiring(Outbox):
        def Add(self, request, context):
            self.book.schedule("soon", after=10)
            self.expire.schedule(after=1000)
            return request

        @scheduled
        def expire(self):
            pass

    async with staged(without_threads(Expiring)) as stage:
        await stage.server.submit(call_of(ADD))
        figures = ServiceFigures(stage.machine, stage.replica)
        with monkeypatch.context() as patch:
            patch.setattr(stage.loop.clock, "day_ms", lambda: stage.machine.time_ms + 100_000)
            overdue = {path: each.overdue_ms for path, each in figures.pending_calls().items()}
    assert overdue == {"/Expiring/book": 90_000, "/Expiring/expire": 0, "/Expiring/send": 0}


async def test_the_calls_are_not_read_while_a_snapshot_replaces_them(monkeypatch):
    async with staged(without_threads()) as stage:
        assert await gauge(stage, "pending_calls")
        with monkeypatch.context() as patch:
            patch.setattr(ReplicaHandle, "waits_for_snapshot", True)
            assert await gauge(stage, "pending_calls") == {}


async def test_a_hold_is_noted_at_once_and_explains_late_tasks(tmp_path):
    async with staged(without_threads()) as stage:
        assert not (await stage.call("Admin/Overview")).notes
        parts_of(stage.machine).snapshots.holds_tasks = True
        [note] = (await stage.call("Admin/Overview")).notes
        assert "--tasks hold" in note.text

        await stage.server.submit(call_of(ADD, note=str(tmp_path / "file")))
        await asyncio.sleep(65)
        [finding] = await findings(stage)
        assert "--tasks run" in finding.remedy


async def test_calls_that_only_a_lagging_member_still_has_are_no_problem():
    reports = [server(1), server(2), server(3)]
    reports[0].pending_calls.add(name="Outbox/send", is_task=True, total=1, failing=1, overdue_s=99)
    reports[0].status.applied_slot = reports[1].status.applied_slot + 1
    assert [each.alert for each in problems_of(reports, NOW)] == ["PaxosCallsStuck"]
    reports[1].status.applied_slot += 2
    assert problems_of(reports, NOW) == []
