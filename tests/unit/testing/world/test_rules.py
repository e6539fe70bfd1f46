"""The rules of the protocol, checked on the servers of a simulated world."""

import random

from paxos_rsm.machines.sessions import DIGEST_SLOTS
from paxos_rsm.testing.engine.memory import CrashMode
from tests.campaigns.mutants.__main__ import Plan, hunt
from tests.unit.testing.world.worlds import failure_of


def test_a_planted_bug_of_the_protocol_is_caught_before_a_client_notices():
    """The mutant sends votes that are not synced, which breaks rule 4."""
    found = hunt("vote-not-synced", Plan(limit=2), like="every-read-is-serializable")
    assert "Broken: rule 4: n" in found.failure, found


def test_a_log_that_has_lost_what_was_synced_is_caught():
    async def program(world):
        cluster = await world.cluster(1)
        server = cluster["n1"]
        async with cluster.client() as kv:
            server.machine.disk.lie_about_syncs()
            await kv.put("key", "value")
        server.kill()
        server.machine.files.crash(world.random, CrashMode.DROP)
        server.start()
        await cluster.wait_for_leader()

    message = failure_of(program)
    assert "Broken: rule 4: the log of n1 came back with promise 1.n1" in message.splitlines()[0]


class Guess:
    """A state machine that is not deterministic."""

    def apply(self, command, at):
        return str(random.random()).encode()

    def query(self, request):
        return b""

    def snapshot(self):
        return []

    def restore(self, chunks):
        """Does nothing: there is no state."""

    def digest(self):
        return b""


def test_a_state_machine_that_is_not_deterministic_is_caught():
    async def program(world):
        cluster = await world.cluster(3, Guess)
        async with cluster.client() as client:
            for _ in range(DIGEST_SLOTS):
                await client.submit(b"guess")
            await world.sleep(1)

    message = failure_of(program)
    assert "has another state than others after slot 64" in message.splitlines()[0]
