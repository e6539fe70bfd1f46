"""Members crash around the file ``results``. No correct service is refused, and a changed setting loses nothing."""

import asyncio
import errno
from importlib import import_module
from itertools import count

import grpc

from paxos_rsm.grpcio import ServiceMachine, no_side_effects, scheduled
from paxos_rsm.net.builtin.channel import Channel
from paxos_rsm.net.builtin.codes import RpcError
from paxos_rsm.services.messages.calls import IDEMPOTENCY_KEY
from paxos_rsm.slot_log.datadir.results_file import RESULTS_NAME
from paxos_rsm.testing.engine.disk import DATA_DIRECTORY
from paxos_rsm.testing.engine.loop import here
from tests.support.protos import compiled

PROTO = """
syntax = "proto3";
package invoices;
service Invoices {
  rpc Issue(Invoice) returns (Invoice);
  rpc Show(Invoice) returns (Invoice);
}
message Invoice {
  string key = 1;
  string text = 2;  // in a request, what the command should do
}
"""
ISSUE, SHOW = "/invoices.Invoices/Issue", "/invoices.Invoices/Show"
PLAIN, ABORTS, RAISES, SCHEDULES, REMARKS = "plain", "aborts", "raises", "schedules", "remarks"
RESULTS = f"{DATA_DIRECTORY}/{RESULTS_NAME}"
CALL_S = 2
WATCHED_S = 4
"""Seconds for which members with the wrong setting are asked. They elect a leader much sooner."""
SETTLED_S = 60
TRANSIENT = ("UNAVAILABLE", "DEADLINE_EXCEEDED", "UNKNOWN")

stubs = compiled("invoices", PROTO)
Invoice = import_module("invoices_pb2").Invoice


class Surroundings:
    """What the processes of one world read besides the log."""

    prefixes: dict[str, str]
    process_ids: count


class Invoices(ServiceMachine, stubs.InvoicesServicer):
    unsaved_attributes = ("prefix", "process_id")
    invoices: dict[str, str] = {}  # noqa: RUF012
    reminders: int = 0

    def __init__(self):
        self.prefix = Surroundings.prefixes.get(here().machine.name, "old")
        self.process_id = next(Surroundings.process_ids)

    def Issue(self, request, context):
        if request.text == ABORTS:
            context.abort(grpc.StatusCode.NOT_FOUND, "no such customer")
        if request.text == RAISES:
            context.set_code(grpc.StatusCode.INTERNAL)
            raise ValueError(request.key)
        if request.text == SCHEDULES:
            self.remind.schedule(len(self.invoices), after=0.3)
        text = self.invoices[request.key] = f"{self.prefix} {len(self.invoices)} {self.reminders}"
        return Invoice(key=str(self.process_id) if request.text == REMARKS else "", text=text)

    @scheduled
    def remind(self, number: int) -> None:
        self.reminders += 1
        if number % 5 == 0:
            raise ValueError(number)

    @no_side_effects
    def Show(self, request, context):
        return Invoice(text=self.invoices.get(request.key, "missing"))


class Accounts:
    """The cluster, and what its callers were told."""

    def __init__(self, world, cluster):
        self.world, self.cluster = world, cluster
        self.names = [each.name for each in cluster]
        self.told = {}
        self.keys = map(str, count())
        self.is_over = False

    async def call(self, name, path, invoice):
        """Returns one member's answer, "" for the method's failure, or None."""
        channel = Channel(self.cluster.endpoints[self.names.index(name)])
        metadata = [(IDEMPOTENCY_KEY, invoice.key)] if path == ISSUE else []
        try:
            response = await channel.unary(
                path, invoice.SerializeToString(), timeout_s=CALL_S, metadata=metadata
            )
        except RpcError as error:
            return None if error.code.name in TRANSIENT else ""
        finally:
            await channel.close()
        return Invoice.FromString(response).text

    async def issue(self, kind=PLAIN):
        """Sends an order to random members until one answers. Returns its key."""
        order = Invoice(key=next(self.keys), text=kind)
        while (text := await self.call(self.world.random.choice(self.names), ISSUE, order)) is None:  # noqa: ASYNC110
            await asyncio.sleep(0.1)
        if text:
            self.told[order.key] = text
        return order.key

    async def count_answers(self, key):
        """Returns how many members answer. None of them may contradict what a caller was told."""
        answers = await asyncio.gather(*(self.call(name, SHOW, Invoice(key=key)) for name in self.names))
        assert set(answers) <= {None, self.told[key]}, f"{answers} instead of {self.told[key]!r}"
        return len(answers) - answers.count(None)

    async def settle(self, key, needed=0):
        """Waits until all members have every acknowledged invoice, and all or the ``needed`` number answer."""
        deadline = self.world.now + SETTLED_S
        while await self.count_answers(key) < (needed or len(self.names)) or not self.have_caught_up():
            assert self.world.now < deadline, f"not all members serve after {SETTLED_S} s"
            await self.world.sleep(0.5)
        for name in self.names:
            invoices = self.cluster.replicas[name].replica.machine.interfaces.original.invoices
            assert self.told.items() <= invoices.items(), f"{name} has lost an acknowledged result"

    def have_caught_up(self):
        replicas = [loop.replica for loop in self.cluster.replicas.values()]
        return len(replicas) == len(self.names) and all(each.reads.has_caught_up for each in replicas)

    def blocked(self):
        return [name for name, loop in self.cluster.replicas.items() if loop.replica.policy.has_other_results]

    def restart(self, names, prefix):
        for name in names:
            self.cluster[name].kill()
        for name in names:
            Surroundings.prefixes[name] = prefix
            self.cluster[name].start()


async def write(accounts):
    draw = accounts.world.random
    while not accounts.is_over:
        await accounts.issue(draw.choice((PLAIN, PLAIN, PLAIN, ABORTS, RAISES, SCHEDULES)))
        await asyncio.sleep(draw.uniform(0, 0.2))


async def crash_around_the_file(accounts):
    """Adds to the world's faults. A failing ``pwrite`` writes half of its data, in the log or in ``results``."""
    world, draw = accounts.world, accounts.world.random
    victims = draw.sample(list(accounts.cluster), draw.randint(1, len(accounts.names)))
    for server in victims:
        server.machine.disk.files.fail("pwrite", draw.randint(1, 6), errno.ENOSPC)
    await world.sleep(draw.uniform(0, 0.5))
    for server in victims:
        files = server.machine.disk.files
        files.forget_failures()
        draw.choice((server.kill, server.lose_power))()
        if files.exists(RESULTS) and (size := len(files.read(RESULTS))):
            damage = draw.choice(("none", "flipped bit", "short file"))
            if damage == "flipped bit":
                files.flip(RESULTS, draw.randrange(8 * size))
            elif damage == "short file":
                files.truncate(RESULTS, draw.randrange(size))
            world.note("world", f"reached a crash with damage: {damage}")
        server.start()


async def under_faults(accounts, work_s):
    world = accounts.world

    async def disturb():
        end = world.now + work_s
        while world.now < end:
            await world.sleep(world.random.uniform(0.5, 3))
            await crash_around_the_file(accounts)
        await world.heal()
        accounts.is_over = True
        await asyncio.gather(*writers)
        await accounts.settle(await accounts.issue())

    writers = [world.process(write, accounts) for _ in range(2)]
    disturbing = asyncio.create_task(disturb())
    while not disturbing.done():  # a member stays blocked for at least one round of 250 ms
        assert not accounts.blocked(), f"{accounts.blocked()} refuse a correct service"
        await world.sleep(0.1)
    await disturbing


async def with_a_changed_setting(accounts):
    """All members crash right after an answer, and start with another setting. One with the old setting suffices."""
    world, draw, names = accounts.world, accounts.world.random, accounts.names
    for name in draw.sample(names, draw.randint(0, (len(names) - 1) // 2)):
        accounts.cluster[name].kill()
        world.note("world", "reached a member that has missed a command")
    for _ in range(draw.randint(1, 3)):
        key = await accounts.issue()
    accounts.restart(names, "new")
    end = world.now + WATCHED_S
    while world.now < end:
        await accounts.count_answers(key)
        await world.sleep(0.5)
    if len(accounts.blocked()) == len(names):
        world.note("world", "reached a blocked cluster")
    repaired = draw.choice(names)
    accounts.restart([repaired], "old")
    if draw.random() < 0.5:
        accounts.restart([name for name in names if name != repaired], "new")
    await accounts.settle(key)


async def with_remarks(accounts):
    """Responses name the process, and all members crash."""
    for _ in range(accounts.world.random.randint(1, 3)):
        key = await accounts.issue(REMARKS)
    accounts.restart(accounts.names, "old")
    await accounts.settle(key, needed=1)  # the others may stand by, because their results have differed
    accounts.world.note("world", "reached results that no replay repeats")


async def replays(world, work_s):
    Surroundings.prefixes, Surroundings.process_ids = {}, count()
    draw = world.random
    accounts = Accounts(world, await world.cluster(draw.choice((1, 2, 3, 3, 3, 3, 5)), Invoices))
    await under_faults(accounts, work_s)
    if len(accounts.names) == 1:
        world.note("world", "reached a lone member")
        return
    accounts.cluster._rules._oracle.digest = lambda *_: None  # it would end the run at the first other result
    await draw.choice((with_a_changed_setting, with_a_changed_setting, with_remarks))(accounts)
