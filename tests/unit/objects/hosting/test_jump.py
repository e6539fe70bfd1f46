"""The positions of events jump in the object of ``--machine``, whose servers register no sessions of their own."""

import asyncio
from random import Random

import pytest

from paxos_rsm.objects import Events, Leased, Replicated, command
from paxos_rsm.objects.hosting.policy import ObjectsPolicy
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from paxos_rsm.server.bootstrap.forcing import Survivor
from paxos_rsm.store.revision_jumps import JUMP_MIN
from tests.stage import simulated, staged, until

pytestmark = [simulated, pytest.mark.slow]


class Bell(Replicated):
    rings: Events[str] = Events()

    @command
    def wind(self) -> Leased:
        return self.lease(5, self.ring)

    @command
    def ring(self) -> None:
        self.rings.send("ring")


def test_snapshots_keep_the_mark_until_the_jump():
    machine, copy = ObjectMachine(Bell()), ObjectMachine(Bell())
    machine.mark_for_jump()
    copy.restore(machine.snapshot())
    assert copy.must_jump
    machine.jump(1)
    copy.restore(machine.snapshot())
    assert not copy.must_jump
    assert copy.stored.journal.events_resume_at == JUMP_MIN


async def test_a_rescue_marks_the_object():
    async with staged(ObjectMachine(Bell())) as stage:
        await stage.crash()
        with Survivor(stage.config, stage.host.files, Random(1).getrandbits) as survivor:
            survivor.force(rescued := ObjectMachine(Bell()))
        assert rescued.must_jump


async def test_the_leader_causes_the_jump_without_a_client_and_timers_wait_for_it(monkeypatch):
    bell = Bell()
    async with staged(ObjectMachine(bell)) as stage:
        async with stage.client() as client:
            await client.object(Bell).call(Bell.wind)
        with monkeypatch.context() as patch:
            patch.setattr(ObjectsPolicy, "tick", lambda *_, **__: False)
            stage.machine.mark_for_jump()
            await asyncio.sleep(10)
        await until(lambda: bell.rings.position)
        assert bell.rings.position > JUMP_MIN
