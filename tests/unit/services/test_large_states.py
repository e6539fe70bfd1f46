"""Snapshots and backups of a service with a slow dump, or with many keyed results."""

import asyncio
import subprocess
import sys
import threading
from random import Random

import pytest

from paxos_rsm.grpcio import ServiceChannel
from paxos_rsm.machines.base import SimpleMachine
from paxos_rsm.machines.failures import describe_failure
from paxos_rsm.machines.slices import Slices, SnapshotAbandoned
from paxos_rsm.server.monitoring.problems import problems_of
from paxos_rsm.services.machine.receipts import BATCH_BYTES_MAX, Receipts
from paxos_rsm.services.machine.service_machine import local_state_of, parts_of
from paxos_rsm.services.machine.snapshots import LENGTH_BYTES, MAGIC
from paxos_rsm.slot_log.replica.surroundings import Clock
from paxos_rsm.v1.servicer_pb2 import ServiceSnapshot
from tests.stage import simulated, staged, until
from tests.support.till import ADD, AT, Entry, Till, call_of, noticed, restored, stubs


def add(stage, cents=1):
    return stubs.TillStub(ServiceChannel(stage.server)).Add(Entry(cents=cents))


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_a_snapshot_in_batches_has_the_bytes_of_one_message(seed):
    rng, till = Random(seed), Till()
    till.idempotency_bytes, till.idempotency_ms = 4 << 20, 1
    for number in range([0, 1, 256, 1500][seed]):
        size = rng.choice([0, 90, 95, 16_350, 40_000 * (number % 500 < 200)])
        noticed(till, time_ms=1 + number).apply(call_of(ADD, str(number), reply_bytes=size), AT)
    receipts, slices = list(parts_of(till).receipts), till.snapshot()
    fields = ServiceSnapshot(cluster_version=till.cluster_version, time_ms=till.time_ms)
    if receipts:
        fields.terms, fields.last_us = parts_of(till).upgrades.terms.encoded, till.time_ms * 1000
    head = fields.SerializeToString() + ServiceSnapshot(receipts=receipts).SerializeToString()
    noticed(till, time_ms=10**6).apply(call_of(ADD, "later", cents=1), AT)
    assert b"".join(slices) == MAGIC + len(head).to_bytes(LENGTH_BYTES) + head + b"0"
    assert restored(Till(), till).digest() == till.digest()


def test_large_results_make_no_large_batch():
    _, batches = Receipts(bytes([number]) * 500_000 for number in range(20)).encoded()
    assert max(map(len, batches)) <= BATCH_BYTES_MAX


class Raw(SimpleMachine):
    apply = query = dump = load = None


@pytest.mark.parametrize("cls", [Till, Raw])
def test_a_dump_is_bytes_that_cannot_change(cls):
    machine, state = cls(), bytearray(b"1")
    machine.dump = lambda: state
    slices, state[:] = machine.snapshot(), b"2"
    assert b"".join(slices).endswith(b"1")
    machine.dump = lambda: "1"
    for method in (machine.snapshot, machine.digest):
        with pytest.raises(TypeError, match="encode"):
            method()
    assert f"{cls.__name__}.dump raised" in describe_failure(machine, "snapshot", 1, TypeError())


class Elsewhere:
    """Stands in for the first child of a member. It is done when the test says so."""

    def __init__(self, machine, *, fails):
        self.fails, self.may_end, self.dump = fails, threading.Event(), None
        local_state_of(machine).dumper = self

    def start(self, dump):
        if self.dump is not None:
            return None
        self.dump = dump()
        return Slices(self._slices(), int, self.may_end.is_set)

    def _slices(self):
        assert self.may_end.is_set(), "this would block the server"
        if self.fails:
            raise SnapshotAbandoned
        yield self.dump


async def snapshot(stage):
    await stage.server._replica.admin.take_snapshot()
    store = stage.server._directory.snapshots
    return b"".join(store.read(store.newest().slot)[1])


async def backup(stage):
    call, found = await stage.channel.stream("/paxos_rsm.v1.Maintenance/Snapshot"), b""
    call.write_nowait(b"", end=True)
    while (response := await call.read()) is not None:
        found += response
    return found


async def hashed(stage):
    await stage.call("Maintenance/Hash")


@pytest.mark.slow
@simulated
@pytest.mark.parametrize("fails", [False, True])
@pytest.mark.parametrize("work", [snapshot, backup, hashed])
async def test_commands_run_while_a_child_dumps_and_its_failure_loses_nothing(work, fails):
    async with staged(Till()) as stage:
        await add(stage, 4711)
        await until(lambda: stage.server._replica.status().snapshot_slot)
        await add(stage, 1)
        child = Elsewhere(stage.machine, fails=fails)
        working = asyncio.ensure_future(work(stage))
        await until(lambda: child.dump)
        await add(stage, 100)
        child.may_end.set()
        found = await working
        assert work is hashed or (b"4812" if fails else b"4712") in found
        assert not stage.server._replica.status().snapshot_error


@simulated
@pytest.mark.parametrize("work", [snapshot, backup])
async def test_a_slow_dump_is_named_until_one_is_quick(caplog, monkeypatch, work):
    def dump():
        blocked_s.append(1.5 * is_slow)
        return b""

    blocked_s, till, is_slow = [], Till(), False
    till.dump = dump
    monkeypatch.setattr(Clock, "work_s", lambda _: sum(blocked_s))
    async with staged(till) as stage:
        await add(stage)
        await until(lambda: stage.server._replica.status().snapshot_slot)
        for is_slow in (True, False):
            caplog.clear()
            await add(stage)
            await work(stage)
            overview = await stage.call("Admin/Overview")
            problems = [each for each in problems_of(overview.servers) if "dump" in each.text]
            assert [("1.5 s" in each.text, "dump_in_child" in each.remedy) for each in problems] == [
                (True, True)
            ] * is_slow
            assert ("dump_in_child" in caplog.text) == is_slow


@simulated
@pytest.mark.parametrize("has_digest", [False, True])
async def test_an_embedded_server_does_not_fork_and_only_an_own_digest_is_compared(caplog, has_digest):
    own = {"digest": lambda self: b"%d" % self.cents} if has_digest else {}
    async with staged(type("Large", (Till,), {"dump_in_child": True, **own})()) as stage:
        assert "dump_in_child is not used" in caplog.text
        assert ("dump_in_child" in stage.server._replica_loop.replica.states.excuse) != has_digest


@pytest.mark.slow
def test_a_channel_does_not_load_the_server():
    code = "import sys; from paxos_rsm.grpcio import ServiceChannel; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", code], text=True).split()
    assert "paxos_rsm.services.callers.channel" in loaded
    assert not [
        each
        for each in loaded
        if each.startswith(("paxos_rsm.slot_log", "paxos_rsm.calls", "paxos_rsm.server"))
    ]
