"""Commands abort or raise, and deadlines raise, beside faults, snapshots, a repair and an upgrade's pause.

Each member has another undo log: it has restarted, loaded a snapshot, copied a state or converted one.
"""

import asyncio
import uuid
from importlib import import_module
from math import inf

from paxos_rsm.config import Tuning
from paxos_rsm.grpcio import ServiceMachine
from paxos_rsm.net.builtin.channel import Channel
from paxos_rsm.net.builtin.codes import RpcError, StatusCode
from paxos_rsm.services.machine.execution import RAISED
from paxos_rsm.services.machine.service_machine import parts_of, upgrades_of
from paxos_rsm.services.messages.calls import IDEMPOTENCY_KEY
from paxos_rsm.testing.engine.loop import here
from paxos_rsm.testing.world.program import SEGMENT_BYTES
from tests.support.protos import compiled

PROTO = """
syntax = "proto3";
package raffle;
service Raffle {
  rpc Draw(Ticket) returns (Ticket);
}
message Ticket {
  string key = 1;
  string number = 2;
  bool fails = 3;
  uint32 check_ms = 4;    // if set, a deadline follows after this time. It fails at first if that is odd
  string odd_member = 5;  // it alone notes the key, which no result shows
  bytes padding = 6;
  bool aborts = 7;
  bool is_late = 8;       // it aborts after its first change
}
"""
DRAW = "/raffle.Raffle/Draw"
CLIENTS = 3
CALL_S = 3
POLL_S = 0.05
WAIT_S = 200
"""Simulated seconds after which a condition counts as never met."""
SNAPSHOT_LOG_BYTES = 64 << 10
PADDING_BYTES = 1000
"""So that a member takes a snapshot every few seconds."""
DEBRIS = "debris"
"""What only a failing step stores."""
REFUSED = "refused"
TRANSIENT = ("UNAVAILABLE", "DEADLINE_EXCEEDED", "UNKNOWN")

stubs = compiled("raffle", PROTO)
Ticket = import_module("raffle_pb2").Ticket


class Raffle(ServiceMachine, stubs.RaffleServicer):
    """No response depends on an earlier command. So an undo cannot notice by itself that it has lost one."""

    numbers: dict[str, str] = {}  # noqa: RUF012
    checks: list[tuple[int, int, str]] = []  # noqa: RUF012
    """The time of each deadline, the time until which it fails, and its key."""
    checked: list[str] = []  # noqa: RUF012
    odd_keys: list[str] = []  # noqa: RUF012

    def Draw(self, request, context):
        if request.aborts and not request.is_late:
            context.abort(StatusCode.ABORTED, REFUSED)
        self.numbers[request.key] = str(uuid.uuid4())
        if request.aborts:
            context.abort(StatusCode.ABORTED, REFUSED)
        if request.odd_member == here().machine.name:
            self.odd_keys.append(request.key)
        if request.check_ms:
            fails_until_ms = self.time_ms + request.check_ms + request.check_ms % 2 * 5000
            self.checks.append((self.time_ms + request.check_ms, fails_until_ms, request.key))
        if request.fails:
            self.ruin()
        return Ticket(number=self.numbers[request.key])

    def next_deadline_ms(self):
        return min(self.checks)[0] if self.checks else None

    def on_deadline(self, at):
        while self.checks and min(self.checks)[0] <= self.time_ms:
            check = min(self.checks)
            self.checks.remove(check)
            _, fails_until_ms, key = check
            self.checked.append(key)
            if self.time_ms < fails_until_ms:
                self.ruin()

    def ruin(self):
        del self.numbers[next(iter(self.numbers))]
        self.numbers[DEBRIS] = ""
        raise KeyError


def count_upgrade(state):
    return state | {"upgrades": state.get("upgrades", 0) + 1}


class MigratedRaffle(Raffle):
    code_version = 2
    migrations = {2: count_upgrade}  # noqa: RUF012
    upgrades: int = 0


RELEASES = [type("Raffle", (cls,), {"__module__": __name__}) for cls in (Raffle, MigratedRaffle)]
"""Both have the same name, because a server refuses another class."""


class Booth:
    """The cluster, and what its callers were told."""

    def __init__(self, world):
        self.world = world
        self.cluster = None
        self.upgraded = set()
        self.may_differ = False
        self.services = {}
        """The latest state machine of each member, by name."""
        self.told = {}
        """The number of each acknowledged ticket, by key."""
        self.to_check = set()
        self.failed = set()
        self.sent = 0
        self.is_over = False
        self._reached = set()

    def make_service(self):
        name = here().machine.name
        service = self.services[name] = RELEASES[name in self.upgraded]()
        if self.world.random.random() < 0.2:
            parts_of(service).steps.undo_log.eager_bytes = inf  # as if each of its dumps had just ended
        return service

    def reached(self, what):
        if what not in self._reached:
            self._reached.add(what)
            self.world.note("reached", what)

    async def draw(self, **fields):
        """Sends a ticket to random members until it has an outcome."""
        self.sent += 1
        ticket = Ticket(key=str(self.sent), padding=bytes(PADDING_BYTES), **fields)
        while not await self._try(ticket):  # noqa: ASYNC110
            await asyncio.sleep(0.1)

    async def _try(self, ticket):
        channel = Channel(self.world.random.choice(self.cluster.endpoints))
        metadata = [(IDEMPOTENCY_KEY, ticket.key)]
        try:
            response = await channel.unary(
                DRAW, ticket.SerializeToString(), timeout_s=CALL_S, metadata=metadata
            )
        except RpcError as error:
            if error.details in (RAISED, REFUSED):
                assert ticket.fails or ticket.aborts, f"the valid ticket {ticket.key} has failed"
                self.failed.add(ticket.key)
                return True
            if error.code.name not in TRANSIENT:
                raise
            return False
        finally:
            await channel.close()
        assert True not in (ticket.fails, ticket.aborts), f"the ticket {ticket.key} has not failed"
        self.told[ticket.key] = Ticket.FromString(response).number
        if ticket.check_ms:
            self.to_check.add(ticket.key)
        return True

    def look(self):
        """Runs between two steps of any member."""
        for name, service in self.services.items():
            assert DEBRIS not in service.numbers, f"{name} has kept the changes of a failed step"
            assert self.failed.isdisjoint(service.numbers), f"{name} has the number of a failed ticket"
            replica = self.replica(name)
            if replica is not None and not self.may_differ:
                assert not replica.repair.stand_by_s, f"an undo has made the state of {name} differ"
            if upgrades_of(service).is_paused:
                self.reached("a pause")
            steps = parts_of(service).steps
            if DRAW in steps.aborted_in and steps.aborted_in[DRAW] == steps.undone_in.get(DRAW):
                self.reached("an abort in a slot that defers commands")
            if steps.undone_in.keys() > {DRAW}:
                self.reached("a failed deadline")

    async def until(self, condition, rule):
        deadline_s = self.world.now + WAIT_S
        while not condition():
            assert self.world.now < deadline_s, f"{rule}: not within {WAIT_S} s"
            await self.world.sleep(POLL_S)

    def replica(self, name):
        """Returns None until the member's latest start has loaded its state."""
        replica = self.cluster.replicas[name].replica
        is_current = replica.machine.interfaces.original is self.services[name]
        return replica if is_current and replica.reads.has_caught_up else None

    def are_ready(self):
        return all(self.replica(each.name) for each in self.cluster)


async def write(booth):
    draw = booth.world.random
    while not booth.is_over:
        check_ms = draw.choice([0] * 20 + [2, 300, 301])
        tickets = [
            booth.draw(fails=draw.random() < 0.15, check_ms=check_ms) for _ in range(draw.randint(1, 3))
        ]
        if draw.random() < 0.3:
            tickets += [
                booth.draw(aborts=True, is_late=draw.random() < 0.7) for _ in range(draw.randint(1, 4))
            ]
        await asyncio.gather(*tickets)
        await asyncio.sleep(draw.uniform(0, 1))


async def watch(booth):
    while True:
        try:
            booth.look()
        except AssertionError as error:
            booth.world.fail(error)
        await booth.world.sleep(POLL_S)


async def repair(booth):
    """Gives one member a wrong value, and waits until it has copied another state."""
    odd = booth.world.random.choice(sorted(booth.services))
    booth.may_differ = True
    await booth.draw(odd_member=odd)
    await booth.until(lambda: booth.services[odd].odd_keys, "the odd member executes its ticket")
    await booth.until(lambda: not booth.services[odd].odd_keys, "the odd member is repaired")
    booth.reached("a repair")


async def upgrade(booth):
    for server in booth.cluster:
        earlier = booth.services[server.name]
        booth.upgraded.add(server.name)
        server.kill()
        server.start()
        await booth.until(
            lambda server=server, earlier=earlier: booth.services[server.name] is not earlier,
            f"{server.name} starts",
        )
        await booth.until(booth.are_ready, "the members are ready")
    await booth.until(
        lambda: all(each.cluster_version == 2 for each in booth.services.values()), "the version begins"
    )


async def undos(world, work_s):
    booth = Booth(world)
    tuning = Tuning(log_segment_bytes=SEGMENT_BYTES, snapshot_log_bytes=SNAPSHOT_LOG_BYTES)
    booth.cluster = await world.cluster(3, booth.make_service, tuning)
    watching = asyncio.create_task(watch(booth))
    clients = [world.process(write, booth) for _ in range(CLIENTS)]
    await world.sleep(work_s)
    await world.heal()
    await booth.until(booth.are_ready, "the members are ready")
    for event in world.random.sample([repair, upgrade], 2):
        await event(booth)
        await world.sleep(2)
    booth.is_over = True
    await asyncio.gather(*clients)
    await booth.draw(fails=True)
    await booth.draw()

    services = booth.services.values()
    await booth.until(lambda: not any(each.checks for each in services), "every deadline is met")
    await booth.until(lambda: len({each.digest() for each in services}) == 1, "the digests agree")
    watching.cancel()
    for service in services:
        assert booth.told.items() <= service.numbers.items(), "an undo has lost or changed a number"
        assert booth.to_check <= set(service.checked), "an undo has lost the work of a deadline"
        assert len(service.checked) == len(set(service.checked)), "a deadline has been met twice"
        assert service.upgrades == 1, "an undo has repeated or lost the migration"
