"""A service reads clocks and draws values, and some of its commands differ between members, which repair that."""

import asyncio
import random
import time
import uuid
from datetime import UTC, datetime
from importlib import import_module

from paxos_rsm.grpcio import ServiceMachine, no_side_effects
from paxos_rsm.net.builtin.channel import Channel
from paxos_rsm.net.builtin.codes import RpcError
from paxos_rsm.services.messages.calls import IDEMPOTENCY_KEY
from paxos_rsm.slot_log.replica.checks.repair import STAND_BY_S
from paxos_rsm.testing.engine.loop import here
from tests.support.protos import compiled

PROTO = """
syntax = "proto3";
package stamps;
service Stamps {
  rpc Stamp(Order) returns (Text);
  rpc Show(Order) returns (Text);
}
message Order {
  string key = 1;
  repeated string odd_members = 2;  // each of them adds its own name to the stamp
  bool is_silent = 3;               // the response does not show the stamp
}
message Text { string text = 1; }
"""
STAMP, SHOW = "/stamps.Stamps/Stamp", "/stamps.Stamps/Show"
CLIENTS = 2
CALL_S = 3
FOUND_S = 30
"""Seconds without faults within which a difference is repaired."""
SETTLED_S = 150
"""Seconds after the faults within which all members answer alike. A failed comparison rests, and a stand-by follows."""
TRANSIENT = ("UNAVAILABLE", "DEADLINE_EXCEEDED", "UNKNOWN")

stubs = compiled("stamps", PROTO)
messages = import_module("stamps_pb2")
Order, Text = messages.Order, messages.Text


class Stamps(ServiceMachine, stubs.StampsServicer):
    stamps: dict[str, str] = {}  # noqa: RUF012

    def Stamp(self, request, context):
        name = here().machine.name
        signature = name if name in request.odd_members else "all"
        stamp = f"{time.time()} {datetime.now(UTC)} {uuid.uuid4()} {random.random()} by {signature}"
        self.stamps[request.key] = stamp
        return Text(text="" if request.is_silent else stamp)

    @no_side_effects
    def Show(self, request, context):
        return Text(text=self.stamps.get(request.key, "missing"))


class Office:
    """The cluster, and what its callers were told."""

    def __init__(self, world, cluster):
        self.world, self.cluster = world, cluster
        self.names = [each.name for each in cluster]
        self.told = {}
        """The response to each acknowledged order, by key."""
        self.sent = 0
        self.is_over = False

    async def call(self, name, path, order):
        """Returns one member's answer, or None."""
        channel = Channel(self.cluster.endpoints[self.names.index(name)])
        metadata = [(IDEMPOTENCY_KEY, order.key)] if path == STAMP else []
        try:
            response = await channel.unary(
                path, order.SerializeToString(), timeout_s=CALL_S, metadata=metadata
            )
        except RpcError as error:
            if error.code.name not in TRANSIENT:
                raise
            return None
        finally:
            await channel.close()
        return Text.FromString(response).text

    async def stamp(self, **fields):
        """Sends an order to random members until one acknowledges it. Returns its key."""
        self.sent += 1
        order = Order(key=str(self.sent), **fields)
        while (text := await self.call(self.world.random.choice(self.names), STAMP, order)) is None:  # noqa: ASYNC110
            await asyncio.sleep(0.1)
        self.told[order.key] = text
        return order.key

    async def answers(self, key):
        """Returns the stamp of an order by the name of each member that answers."""
        found = {name: await self.call(name, SHOW, Order(key=key)) for name in self.names}
        return {name: text for name, text in found.items() if text is not None}

    async def only_answer(self, key):
        answers = await self.answers(key)
        assert answers, f"no member answers for order {key}"
        assert len(set(answers.values())) == 1, f"the members contradict each other: {answers}"
        return answers.popitem()[1]

    def replica(self, name):
        return self.cluster.replicas[name].replica

    def stamps(self, name):
        return self.replica(name).machine.interfaces.original.stamps

    async def settle(self, seconds):
        """Waits until all members answer, and have one state with every acknowledged order."""
        key, deadline = await self.stamp(), self.world.now + seconds
        while True:
            states = [self.stamps(name) for name in self.names if name in self.cluster.replicas]
            if len(await self.answers(key)) == len(self.names) and all(each == states[0] for each in states):
                break
            assert self.world.now < deadline, f"the members have not settled within {seconds} s"
            await self.world.sleep(3)
        assert self.told.keys() <= states[0].keys(), "an acknowledged order is missing"

    def allow_differences(self):
        """The simulator's own check would end the run at the first different result."""
        self.cluster._rules._oracle.digest = lambda *_: None


async def write(office, odd_share, is_silent):
    draw = office.world.random
    while not office.is_over:
        odd_members = []
        if draw.random() < odd_share:
            odd_members = draw.sample(office.names, draw.randint(1, len(office.names)))
        await office.stamp(odd_members=odd_members, is_silent=is_silent and bool(odd_members))
        await asyncio.sleep(draw.uniform(0, 0.4))


async def under_faults(office, work_s, is_silent):
    world = office.world
    odd_share = world.random.choice((0, 0.05, 0.5))
    if odd_share:
        office.allow_differences()
    clients = [world.process(write, office, odd_share, is_silent) for _ in range(CLIENTS)]
    await world.sleep(work_s)
    await world.heal()
    office.is_over = True
    await asyncio.gather(*clients)
    if odd_share:
        await world.sleep(FOUND_S)
        await office.settle(SETTLED_S)
        world.note("world", "reached differences under faults")
        return
    await office.settle(FOUND_S)
    assert not any(office.replica(name).repair.stand_by_s for name in office.names), "a false repair"
    assert office.told.items() <= office.stamps("n1").items(), "a clock or a draw has differed"
    assert len({text.split()[3] for text in office.told.values()}) == len(office.told), "an ID has repeated"
    world.note("world", "reached equal clocks and draws under faults")


async def with_an_odd_leader(office, is_silent):
    """The majority's stamp survives, also when the odd member is made the leader again."""
    world = office.world
    odd = await office.cluster.wait_for_leader()
    for _ in range(2):
        key = await office.stamp(odd_members=[odd], is_silent=is_silent)
        await world.sleep(FOUND_S)
        assert (await office.only_answer(key)).endswith("by all"), f"the outvoted {odd} has imposed its state"
        leader = await office.cluster.wait_for_leader()
        office.replica(leader).node.hand_over(office.replica(odd).node.me)
        await world.sleep(world.random.uniform(0, 0.2))
    world.note("world", "reached an outvoted leader")


async def without_a_majority(office, is_silent):
    """The leader's stamps survive, and one state gives all answers while the cause remains."""
    world = office.world
    leader = await office.cluster.wait_for_leader()
    began, keys = world.now, []
    while world.now < began + 2 * FOUND_S:
        keys.append(await office.stamp(odd_members=office.names, is_silent=is_silent))
        if world.now > began + FOUND_S:
            await office.only_answer(keys[-1])
        await world.sleep(world.random.uniform(0, 2))
    await world.sleep(FOUND_S)
    await office.settle(STAND_BY_S + FOUND_S)
    for key in keys:
        assert office.stamps(leader)[key].endswith(f"by {leader}"), "the leader has lost its own stamp"
    world.note("world", "reached a repair without a majority")


async def repairs(world, work_s):
    """Writes during the faults. Then it plants one kind of difference, of which it knows the winner."""
    draw = world.random
    size, is_silent = draw.choice((3, 3, 5)), draw.random() < 0.5
    plant_difference = draw.choice((with_an_odd_leader, without_a_majority))
    office = Office(world, await world.cluster(size, Stamps))
    await under_faults(office, work_s, is_silent)
    office.allow_differences()
    await plant_difference(office, is_silent)
    world.note("world", f"reached a difference in {'values' if is_silent else 'results'}")
