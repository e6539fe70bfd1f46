"""Servers around an asyncio loop, with network and log in memory."""

import asyncio
import random
from types import SimpleNamespace

from paxos_rsm.codec.frames import commands_frame
from paxos_rsm.codec.lives import Life
from paxos_rsm.paxos.membership import Base, Member
from paxos_rsm.paxos.node import Node
from paxos_rsm.paxos.settings import Settings
from paxos_rsm.replica.blueprint import Blueprint
from paxos_rsm.replica.forming import InitialCluster
from paxos_rsm.replica.loop import ReplicaLoop
from paxos_rsm.replica.replica_settings import ReplicaSettings
from paxos_rsm.replica.snapshot_keeper import sound_snapshot
from paxos_rsm.storage.identity import Identity
from paxos_rsm.storage.memory import MemoryFiles
from paxos_rsm.storage.snapshot_files import SnapshotStore
from tests.unit.replica.harness import Journal, Sink

WAIT_S = 20
CLUSTER_ID = 7
SNAPSHOTS = "/snapshots"


class Writer:
    """A log whose writes are durable after one iteration of the event loop. It can also fail or never finish."""

    def __init__(self, loop):
        self.loop = loop
        self.batches = []
        self.error = None
        self.stuck = False
        self.closed = False

    def submit(self, batch_number, writes, sync=True):
        self.batches.append(batch_number)
        if self.error is not None:
            self.loop.on_storage_failure(self.error)
        elif not self.stuck:
            self.loop.on_durable(batch_number)

    def run(self, work):
        work()

    def close(self):
        self.closed = True


class Hub:
    """Connects the loops of one process. A server that is taken out of ``loops`` gets no more messages."""

    def __init__(self):
        self.loops = {}
        self.members = {}
        self.started = {}


class Wire:
    def __init__(self, hub, me):
        self.hub = hub
        self.me = me
        self.sent = []
        self.configuration = None

    async def start(self):
        mine = self.hub.loops[self.me.incarnation]
        for number, loop in self.hub.started.items():
            loop.on_peer_up(self.me)
            mine.on_peer_up(self.hub.members[number])
        self.hub.started[self.me.incarnation] = mine

    def send(self, envelopes):
        self.sent += envelopes
        for envelope in envelopes:
            loop = self.hub.loops.get(envelope.to)
            if loop is not None:
                asyncio.get_running_loop().call_soon(
                    loop.on_messages, self.me.incarnation, [envelope.message]
                )

    def form(self, configuration):
        self.configuration = configuration

    def distances_ms(self):
        return {}

    def least_level(self):
        return 1

    def all_know(self, message):
        return True

    def arrived(self):
        return [
            member
            for member in self.hub.members.values()
            if self.configuration is not None
            and (known := self.configuration.by_member_id(member.member_id)) is not None
            and not known.incarnation
        ]

    async def close(self):
        self.hub.loops.pop(self.me.incarnation, None)
        del self.hub.started[self.me.incarnation]
        for loop in self.hub.loops.values():
            loop.on_peer_down(self.me.incarnation)


def build(hub, number, count=3, machine=Journal, files=None, **options):
    """Returns server ``number`` of ``count``. It continues from the snapshots in ``files``.

    ``options`` are fields of ReplicaSettings.
    """
    me = Member(number, 100 + number, f"n{number}", f"http://n{number}")
    store = SnapshotStore.open(files or MemoryFiles(), SNAPSHOTS)
    found = sound_snapshot(store, 0)
    blueprint = Blueprint(
        SimpleNamespace(
            identity=Identity(CLUSTER_ID, me.member_id, me.name, number).started(Life(number, 0), 0),
            log=SimpleNamespace(bytes_on_disk=0, durable_record=0, obstacle=""),
            snapshots=store,
            look=lambda: None,
        ),
        Node(
            number,
            Settings(heartbeat_ticks=1, election_ticks=20, retransmit_ticks=5),
            random.Random(number),
            base=Base(found.slot, found.changed_in, found.configuration) if found is not None else None,
        ),
        machine(),
        InitialCluster(CLUSTER_ID, [100 + i for i in range(1, count + 1)], me),
        ReplicaSettings(**({"tick_ms": 10, "resend_ticks": 40} | options)),
        confirm_delay=0.002,
    )
    loop = ReplicaLoop(blueprint, lambda loop: Wire(hub, me), Writer)
    hub.loops[number] = loop
    hub.members[number] = me
    return loop


async def running(hub, count=1, **options):
    """Returns the first server of a cluster, the only one that runs."""
    loop = build(hub, 1, count, **options)
    await loop.start()
    return loop


async def started(hub, **options):
    """Starts three servers. Returns their leader and the others."""
    loops = [build(hub, number, **options) for number in (1, 2, 3)]
    for loop in loops:
        await loop.start()
    await until(lambda: any(loop.status().role == "leader" for loop in loops))
    leader = next(loop for loop in loops if loop.status().role == "leader")
    return leader, [loop for loop in loops if loop is not leader]


async def opened(loop):
    """Opens a session at a server. Returns its sink and a function that submits a command."""
    sink = Sink()
    handle = loop.attach(sink)
    await until(lambda: sink.session != 0)
    return sink, lambda seq, command: handle.submit(commands_frame(sink.session, seq, seq, [command]), seq, 1)


async def write(loop, count):
    """Executes this number of commands, one after the other."""
    sink, submit = await opened(loop)
    for seq in range(1, count + 1):
        submit(seq, b"%d" % seq)
        await until(lambda seq=seq: seq in sink.answers)


async def until(condition):
    async with asyncio.timeout(WAIT_S):
        while not condition():  # noqa: ASYNC110 - there is no event to wait for
            await asyncio.sleep(0.005)
