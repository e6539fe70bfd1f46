"""Clients schedule, move and cancel commands and tasks, beside faults, undos, a repair, rollouts and restores."""

import asyncio
from contextlib import closing
from dataclasses import replace
from functools import partial

from paxos_rsm.cli.admin.snapshot import _from_ours
from paxos_rsm.config import Tuning
from paxos_rsm.net.builtin.channel import Channel
from paxos_rsm.net.builtin.codes import RpcError
from paxos_rsm.server.kinds import hosting_of
from paxos_rsm.services.machine.execution import RAISED
from paxos_rsm.services.machine.service_machine import local_state_of
from paxos_rsm.slot_log.datadir.backup_format import BackupHead, write_backup
from paxos_rsm.slot_log.datadir.identity import read_identity
from paxos_rsm.slot_log.datadir.restore import restore_directory
from paxos_rsm.testing.checks.oracle import Oracle
from paxos_rsm.testing.engine.disk import DATA_DIRECTORY
from paxos_rsm.testing.engine.loop import here
from paxos_rsm.testing.engine.memory import MemoryFiles
from paxos_rsm.testing.world.program import SEGMENT_BYTES
from paxos_rsm.testing.world.servers import SimulatedCluster
from tests.campaigns.programs.errands_model import ErrandsModel, WatchedWorkers
from tests.campaigns.programs.errands_service import (
    CANCELS,
    FAILS_ONCE,
    FIXED_VERSION,
    KEYS,
    NEEDS_FIX,
    ODD_KEY,
    PLACE,
    RELEASES,
    RING,
    SEND,
    SENDS,
    Errand,
    pending_calls,
)
from tests.campaigns.programs.journal_operator import ManagedMember
from tests.campaigns.programs.rollout import is_ready
from tests.campaigns.programs.undos import CALL_S, PADDING_BYTES, SNAPSHOT_LOG_BYTES, TRANSIENT

CLIENTS = 2
POLL_S = 0.05
WAIT_S = 45
"""Simulated seconds without faults after which a condition counts as never met. A second retry would take longer."""
HOLD_S = 2
PAUSE_TIMEOUT_S = 3
STALLS_S = (0, 0.3, 1, PAUSE_TIMEOUT_S + 2)
"""Seconds between two restarts of a rollout."""
VERBS = {"plan": 10, "move": 3, "cancel": 3, "replace": 3, "fail": 1}
HABITS = {"": 12, SENDS: 3, CANCELS: 1, FAILS_ONCE: 2, NEEDS_FIX: 1}
"""The weights of both."""
DELAYS_MS = (0, 0, 0, 50, 300, 1000, 3000)


class ErrandsOperator:
    """Runs the members, and shows the model their states. Releases are numbered by their versions."""

    def __init__(self, world):
        self.world = world
        self.model = ErrandsModel(world.fail, self.reached)
        self.members = []
        self.newest_release = 1
        self.has_faults = True
        self.may_differ = False
        self.is_over = False
        self.sent = 0
        self._acknowledged = set()
        """The names of the errands that the present cluster has acknowledged."""
        self._reached = set()
        self._watchers = {}
        tuning = Tuning(
            log_segment_bytes=SEGMENT_BYTES,
            snapshot_log_bytes=SNAPSHOT_LOG_BYTES,
            pause_timeout_ms=1000 * PAUSE_TIMEOUT_S,
        )
        self.cluster = SimulatedCluster(world, self._supervise, 3, self._make_service, tuning)

    def _supervise(self, machine, *arguments):
        self.members.append(ManagedMember(self, machine, arguments))
        return self.members[-1].supervised

    def _make_service(self):
        (member,) = [each for each in self.members if each.name == here().machine.name]
        service = member.service = RELEASES[member.release]()
        local_state_of(service).new_workers = partial(
            WatchedWorkers, self.world.random, self.model, service, lambda: self.has_faults
        )
        return service

    def excuse(self, reason):
        """Nothing excuses a refusal here."""

    def judge(self, member):
        self.model.require(False, "a member never fails", f"{member.name} stopped: {member.refusal}")

    def reached(self, what):
        if what not in self._reached:
            self._reached.add(what)
            self.world.note("reached", what)

    async def until(self, condition, rule, detail=str):
        deadline_s = self.world.now + WAIT_S
        while not condition():
            assert self.world.now < deadline_s, f"{rule}: not within {WAIT_S} s {detail()}"
            await self.world.sleep(POLL_S)

    # ---- calling and observing -----------------------------------------------------------------------------

    async def place(self, **fields):
        """Sends an errand to random members until it has an outcome."""
        self.sent += 1
        errand = Errand(name=str(self.sent), padding=bytes(PADDING_BYTES), **fields)
        while not await self._try(errand):  # noqa: ASYNC110
            await asyncio.sleep(0.1)

    async def _try(self, errand):
        acknowledged = self._acknowledged  # the answer may arrive after a restore
        channel = Channel(self.world.random.choice(self.cluster.endpoints))
        try:
            await channel.unary(PLACE, errand.SerializeToString(), timeout_s=CALL_S)
        except RpcError as error:
            if error.details == RAISED and errand.verb == "fail":
                return True
            if error.details == RAISED or error.code.name not in TRANSIENT:
                raise
            return False
        finally:
            await channel.close()
        acknowledged.add(errand.name)
        return True

    async def watch(self):
        while True:
            for member in self.members:
                if member.replica:
                    self._look_at(member)
            await self.world.sleep(POLL_S)

    def _look_at(self, member):
        model, service, replica = self.model, member.service, member.replica
        model.look_at(service)
        model.require(self.may_differ or not replica.repair.stand_by_s, "no member differs", member.name)
        if self._watchers.get(member.name) is not service:
            self._watchers[member.name] = service
            replica.slot_watchers.append(partial(model.look_after_slot, service))

    def are_ready(self):
        return all(map(is_ready, self.members))

    async def await_calls(self, calls, rule):
        def names():
            return [call.name for call in calls if call.is_open]

        await self.until(lambda: not names(), rule, names)

    async def await_open_calls(self):
        """Waits for all calls that are pending now, except those that need a later release."""
        calls = self.model.open_calls()
        if self.newest_release < FIXED_VERSION:
            calls = [call for call in calls if call.habit != NEEDS_FIX]
        await self.await_calls(calls, "every pending call ends")

    async def check_acknowledged(self):
        names = set(self._acknowledged)
        await self.until(
            lambda: all(names <= each.service.placed for each in self.members), "no errand is lost"
        )

    # ---- the end of the faults -----------------------------------------------------------------------------

    async def heal(self):
        self.has_faults = False
        await self.world.heal()

    async def calm_down(self):
        """Sets the clocks right, because a jump of the time ends the hold of a running attempt."""
        loop, machines = self.world.loop, [each.supervised.machine for each in self.members]
        latest_s = max(
            *(each.wall(loop.now) for each in machines), *(each.time_ms() / 1000 for each in self.members)
        )
        for machine in machines:
            loop.set_clock_rate(machine, 1)
            machine.wall_offset_s += latest_s - machine.wall(loop.now)
        await self.world.sleep(1)
        self.model.is_calm = True

    # ---- repairs and rollouts ------------------------------------------------------------------------------

    async def repair(self):
        """Gives one member a wrong pending call, and waits until it has copied another state."""
        odd = self.world.random.choice(self.members)
        self.may_differ = True
        await self.place(odd_member=odd.name)
        await self.until(lambda: ODD_KEY in pending_calls(odd.service, RING), "the odd member differs")
        await self.until(lambda: ODD_KEY not in pending_calls(odd.service, RING), "it is repaired")
        self.reached("a repair")

    async def begin_rollout(self):
        """Leaves one member with the old code, which can execute whatever the faults leave in the log."""
        draw = self.world.random
        for member in draw.sample(self.members, draw.randint(1, 2)):
            await self.world.sleep(draw.uniform(0, 3))
            if draw.random() < 0.3:
                member.kill()
            await member.stop()
            member.start(self.newest_release + 1)
        self.reached("a rollout under faults")

    async def roll_out(self):
        """Restarts each member that lacks the next release, as soon as the previous one is ready."""
        draw, release = self.world.random, self.newest_release + 1
        for member in draw.sample(self.members, len(self.members)):
            if member.release != release:
                await self.world.sleep(draw.choice(STALLS_S))
                await self._restart(member, release)
        self.newest_release = release
        await self._await_version()

    async def _restart(self, member, release):
        await member.stop()
        member.start(release)
        await self.until(lambda: is_ready(member), f"{member.name} returns")

    async def _await_version(self):
        await self.until(
            lambda: (
                self.are_ready()
                and all(each.service.cluster_version == self.newest_release for each in self.members)
            ),
            "the version begins",
        )

    # ---- backups -------------------------------------------------------------------------------------------

    async def back_up(self):
        """Returns the files with a backup of any member, and the history in it."""
        member, files = self.world.random.choice(self.members), MemoryFiles()
        await self.until(lambda: is_ready(member), f"{member.name} is ready")
        identity = read_identity(member.supervised.machine.disk.files, DATA_DIRECTORY)
        head = BackupHead(0, identity.cluster_id, identity.member_id, 1, 0, hosting_of(member.service).name)
        with closing(files.create("/backup", 0)) as file:
            write_backup(file, head, member.service.snapshot())
        return files, list(member.service.history)

    async def restore(self, backup, tasks):
        """``tasks`` is the value of ``--tasks``."""
        files, history = backup
        await self.check_acknowledged()
        for member in self.members:
            member.kill()
        self.world.note("operator", f"restores a backup with --tasks {tasks}")
        self.model = self.model.restored(history, holds_tasks=tasks == "hold")
        self._acknowledged = set()
        self.cluster._rules._oracle = Oracle()
        for member in self.members:
            self._restore_member(member, files, tasks)
            member.start(self.newest_release)
        await self._await_version()
        if any(call.method == SEND for call in self.model.open_calls()):
            self.reached(f"pending tasks after --tasks {tasks}")

    def _restore_member(self, member, files, tasks):
        _, config, *_ = member.supervised._arguments
        disk = member.supervised.machine.disk
        disk.wipe()
        with closing(files.open("/backup")) as source:
            fill, _ = _from_ours(source, "/backup", None, tasks)
            restore_directory(
                disk.files,
                DATA_DIRECTORY,
                fill,
                name=config.name,
                member_id=config.member_id,
                cluster_id_of=lambda sha256: replace(config, restored_from=sha256).cluster_id,
                draw_bits=self.world.random.getrandbits,
            )

    async def rehearse(self, backup):
        """Restores a backup under a hold, which must outlast a restart. Returns a backup of that cluster."""
        await self.restore(backup, "hold")
        await self._restart(self.world.random.choice(self.members), self.newest_release)
        await self.world.sleep(HOLD_S)
        return await self.back_up()


def draw_from(weights, draw):
    return draw.choices(list(weights), list(weights.values()))[0]


def draw_errand(draw, after_ms):
    verb, method = draw_from(VERBS, draw), draw.choice([RING, SEND])
    has_key = verb != "plan" or draw.random() < 0.4
    return {
        "verb": verb,
        "method": method,
        "key": draw.choice(KEYS) if has_key else "",
        "after_ms": after_ms,
        "habit": draw_from(HABITS, draw) if method == RING else "",
    }


async def write(operator):
    """The errands of one round have the same delay, so that their calls share a batch."""
    draw = operator.world.random
    while not operator.is_over:
        after_ms = draw.choice(DELAYS_MS)
        errands = [draw_errand(draw, after_ms) for _ in range(draw.randint(1, 6))]
        await asyncio.gather(*(operator.place(**each) for each in errands))
        await asyncio.sleep(draw.uniform(0, 1.5))


def fail_at_broken_callback(world, loop, context):
    """The runner of a task consists of callbacks, whose exceptions asyncio would only log."""
    if "handle" in context:
        world.fail(context["exception"])


async def errands(world, work_s):
    operator, draw = ErrandsOperator(world), world.random
    world.loop.set_exception_handler(partial(fail_at_broken_callback, world))
    watching = asyncio.create_task(operator.watch())
    watching.add_done_callback(lambda _: watching.cancelled() or world.fail(watching.exception()))
    clients = [world.process(write, operator) for _ in range(CLIENTS)]
    for client in clients:
        client.on_error = world.fail

    # 1. Faults, in some seeds with the beginning of a rollout.
    await world.sleep(work_s * 0.75)
    rolling = asyncio.create_task(operator.begin_rollout()) if draw.random() < 0.4 else None
    await world.sleep(work_s * 0.25)
    await operator.heal()
    if rolling:
        await rolling
    backup = await operator.back_up()
    if rolling:
        await operator.roll_out()
    await operator.until(operator.are_ready, "the members are ready")
    await operator.await_open_calls()

    # 2. A repair, and a rollout that may repeat nothing.
    await operator.repair()
    await operator.calm_down()
    await operator.roll_out()
    await operator.await_open_calls()

    # 3. In some seeds, a restore of the state from the end of the faults.
    if draw.random() < 0.5:
        if draw.random() < 0.6:
            backup = await operator.rehearse(backup)
        await operator.restore(backup, "run")

    operator.is_over = True
    await asyncio.gather(*clients)
    await check_end(operator)
    watching.cancel()


async def check_end(operator):
    model, services = operator.model, [each.service for each in operator.members]
    last_tick = model.periods.get("tick", 0)
    await operator.check_acknowledged()
    await operator.until(lambda: model.periods.get("tick", 0) > last_tick, "a repetition goes on")
    await operator.await_open_calls()
    await operator.until(
        lambda: not any(pending_calls(each, method) for each in services for method in (RING, SEND, "count")),
        "no call stays in the state",
    )
    await operator.until(lambda: len({each.digest() for each in services}) == 1, "the digests agree")
    model.look_at(services[0])
    assert not model.open_calls(), f"calls were lost: {model.open_calls()}"
