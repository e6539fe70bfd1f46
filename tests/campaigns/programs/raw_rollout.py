"""An operator restarts the members of a raw state machine with a new fee and a higher version, and gates nothing."""

import asyncio
from contextlib import suppress

from paxos_rsm import AsyncClient, ClientError
from paxos_rsm.config import Tuning
from paxos_rsm.errors import ConfigError
from paxos_rsm.machines.base import SimpleMachine
from paxos_rsm.testing.engine.loop import here
from paxos_rsm.testing.world.program import SEGMENT_BYTES
from paxos_rsm.testing.world.servers import SimulatedCluster


class FirstFee(SimpleMachine):
    code_version = 1

    def __init__(self, operator):
        self._operator = operator
        self.fees = 0

    def apply(self, command, at):
        self.fees += self.code_version
        first = self._operator.versions.setdefault((at.slot, at.index), self.code_version)
        self._operator.require(first == self.code_version, f"two versions execute slot {at.slot}")
        return b""

    def query(self, request):
        return b""

    def dump(self):
        return b"%d %d" % (self.code_version, self.fees)

    def load(self, state):
        version, self.fees = map(int, state.split())
        self._operator.require(version <= self.code_version, "older code loads the dump of newer code")


class SecondFee(FirstFee):
    code_version = 2


class FeeOperator:
    """Installs a release and restarts the member. If that refuses to start, it gets the other release again."""

    def __init__(self, world):
        self._world = world
        self.versions = {}
        """The version that first executed each command, by its position."""
        self._installed, self._serving = {}, {}
        tuning = Tuning(log_segment_bytes=SEGMENT_BYTES)
        self.cluster = SimulatedCluster(world, self._supervise, 3, self._make_machine, tuning)

    def require(self, condition, message):
        if not condition:
            self._world.fail(AssertionError(message))

    def _make_machine(self):
        return self._installed.setdefault(here().machine.name, FirstFee)(self)

    def _supervise(self, machine, *arguments):
        return self._world.supervise(machine, self._run, *arguments)

    async def _run(self, serve, *arguments):
        name = here().machine.name
        self._serving[name] = here(), asyncio.current_task()
        release = self._installed.get(name)
        try:
            await serve(*arguments)
        except asyncio.CancelledError:
            pass
        except ConfigError:
            self._installed[name] = SecondFee if release is FirstFee else FirstFee
        raise OSError("the server has stopped")  # a process that returns never starts again

    def deploy(self, member, release, *, kills):
        self._installed[member.name] = release
        process, task = self._serving[member.name]
        if kills:
            member.kill()
            member.start()
        elif process.is_alive:
            process.call(task.cancel)


async def raw_rollout(world, work_s):
    """No command is executed by both versions, and the first version never loads a dump of the second."""
    draw, operator = world.random, FeeOperator(world)
    await operator.cluster.wait_for_leader()
    end_s = world.now + work_s

    async def pay(endpoint):
        async with AsyncClient([endpoint], timeout_s=2) as client:
            while world.now < end_s:
                with suppress(ClientError):
                    await client.submit(b"pay")
                await asyncio.sleep(draw.choice([0, 0, 0, 0.05, 0.5]))

    programs = [world.process(pay, each) for each in operator.cluster.endpoints]
    while world.now < end_s:
        await world.sleep(draw.uniform(0.2, 3))
        release = draw.choice([FirstFee, SecondFee, SecondFee])
        for member in draw.sample(list(operator.cluster), draw.choice([1, 1, 3])):
            operator.deploy(member, release, kills=draw.random() < 0.1)
    await asyncio.gather(*programs)
