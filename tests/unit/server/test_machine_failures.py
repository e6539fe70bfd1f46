"""An exception of a user's state machine is logged with its class, method, slot and traceback."""

import asyncio
import re
from contextlib import suppress

import pytest

from paxos_rsm.errors import ClientError, MachineFailed
from paxos_rsm.machines.sessions import SessionMachine
from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.slot_log.codec.frames import decode_frame
from paxos_rsm.slot_log.replica.driver.snapshot_keeper import RETRY_MS
from tests.stage import settle, simulated, staged, until
from tests.support.tallies import SecondTally, Tally

pytestmark = simulated


def broken(*_arguments):
    raise KeyError("mistake")


def broken_later():
    return map(broken, [1])


def check_logged(caplog, method):
    assert any(
        each.exc_info and all(re.search(word, each.getMessage()) for word in ("Tally", method, r"slot \d"))
        for each in caplog.records
    ), caplog.text
    assert 'raise KeyError("mistake")' in caplog.text
    assert "bug" not in caplog.text


@pytest.mark.parametrize("method", ["apply", "time_out", "take_timers"])
async def test_a_failed_embedded_server_stops_by_itself(method, caplog):
    refusals = []

    async def fail():
        async with staged(SecondTally()) as stage:
            setattr(stage.machine, method, broken)
            with suppress(ClientError):
                await stage.server.submit(b"1")
            await until(stage.server._stopped.is_set)
            refusals.append((await stage.refused("Admin/Status"))[0])

    with pytest.raises(MachineFailed, match=method):
        await fail()
    assert refusals == [StatusCode.UNAVAILABLE]
    check_logged(caplog, method)


@pytest.mark.parametrize("is_embedded", [False, True])
async def test_an_exception_in_encode_result_names_the_machine(is_embedded, caplog):
    machine = Tally()
    machine.apply_batch, machine.encode_result = lambda commands, at: [1] * len(commands), broken

    async def fail():
        async with staged(machine) as stage, stage.client() as client:
            with pytest.raises(ClientError):
                await (stage.server if is_embedded else client).submit(b"1")

    with pytest.raises(MachineFailed, match="encode_result"):
        await fail()
    check_logged(caplog, "encode_result")


def test_an_exception_in_load_says_how_to_start_with_other_code():
    machine = Tally()
    machine.load = broken
    sessions = SessionMachine(machine, decode_frame)
    with pytest.raises(MachineFailed, match=r"Tally\.load.*`machine`"):
        sessions.restore(sessions.snapshot())


async def test_an_exception_in_a_query_fails_only_that_call(caplog):
    machine = Tally()
    machine.query = broken
    async with staged(machine) as stage, stage.client() as client:
        for caller in (client, stage.server):
            caplog.clear()
            with pytest.raises(ClientError, match="KeyError"):
                await caller.query(b"")
            check_logged(caplog, "query")
        with pytest.raises(ClientError, match="key-value store"):
            await client.get("k")
        assert await client.submit(b"1") == b"1"


async def test_an_exception_in_has_read_time_fails_only_that_query():
    machine = SecondTally()
    machine.time_ms, machine.has_read_time = 0, broken
    async with staged(machine) as stage:
        with pytest.raises(ClientError, match="KeyError"):
            await stage.server.query(b"")
        assert await stage.server.submit(b"1")


@pytest.mark.parametrize("slots_ahead", [0, 1])
async def test_an_exception_in_a_digest_fails_only_that_call(slots_ahead, caplog):
    async with staged(Tally()) as stage:
        stage.machine.digest = broken
        slot = stage.replica.state.applied_slot + slots_ahead
        refusal = asyncio.create_task(stage.refused(f"Admin/Status digest: true digest_slot: {slot}"))
        await settle()
        assert await stage.server.submit(b"1") == b"1"
        assert f"slot {slot}," in (await refusal)[1]
        check_logged(caplog, "digest")


@pytest.mark.parametrize(("method", "code"), [("dump", broken), ("snapshot", broken_later)])
async def test_a_failed_snapshot_is_reported_and_retried(method, code, caplog, monkeypatch):
    async def is_reported():
        return any("KeyError" in each.text for each in (await stage.call("Admin/Overview")).problems)

    async with staged(Tally()) as stage:
        with monkeypatch.context() as patch:
            patch.setattr(Tally, method, staticmethod(code))
            for call in ("Admin/TakeSnapshot", "Maintenance/Hash"):
                caplog.clear()
                assert f"Tally.{method}" in (await stage.refused(call))[1]
                check_logged(caplog, method)
            assert await is_reported()
            assert not stage.host.files.names("/data/snapshots")
        await asyncio.sleep(RETRY_MS / 1000 + 1)
        assert stage.replica.status().snapshot_slot
        assert not await is_reported()


async def test_a_failed_snapshot_at_shutdown_is_an_error(caplog):
    with pytest.raises(MachineFailed, match="dump"):
        async with staged(Tally()) as stage:
            stage.machine.dump = broken
    check_logged(caplog, "dump")


async def test_no_method_runs_while_a_snapshot_is_restored(monkeypatch):
    machine, calls = Tally(), []
    machine.has_changed = machine.part_of = lambda *_: calls.append("called")
    async with staged(machine) as stage:
        with monkeypatch.context() as patch:
            patch.setattr(stage.node.log, "waits_for_state", True)
            stage.loop.installing(True)
            for call in ("Admin/Status digest: true", "Maintenance/Hash"):
                assert (await stage.refused(call))[0] == StatusCode.UNAVAILABLE
            stage.queries.waiting.add(1, lambda _: None)
            stage.queries.waiting._wake()
            await settle()
            assert not calls
