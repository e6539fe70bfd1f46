"""Transports on free ports of this machine. They record their callbacks."""

import asyncio
from dataclasses import dataclass, field, replace

from paxos_rsm.paxos.membership import Configuration, Member
from paxos_rsm.paxos.messages import Message
from paxos_rsm.paxos.quorum import QuorumSizes
from paxos_rsm.paxos.types import NO_BALLOT, NodeId
from paxos_rsm.slot_log.transport.handshake import Hello, Refusal
from paxos_rsm.slot_log.transport.options import TransportOptions
from paxos_rsm.slot_log.transport.transport import Transport
from paxos_rsm.testing.local.ports import PortHolder

PATIENCE_S = 30.0
"""Seconds until a test gives up. The events take milliseconds, but the machine may be busy."""

CLUSTER = 77

MADE = []
"""Every peer of the current test. They are closed when it ends, even if it fails."""

PORTS = PortHolder()
"""Ports reserved for the current test."""


def free_ports(count):
    """Reserves free ports until the end of the test."""
    return PORTS.take(count)


def url_of(port):
    return f"http://127.0.0.1:{port}"


def hello_of(member_id, port=1, **changes):
    """Returns the Hello of a member's first process, with these changes."""
    member = Member(1_000 + member_id, member_id, f"n{member_id}", url_of(port))
    hello = Hello(CLUSTER, member, boot_count=1, promised=NO_BALLOT, formed=False, process=member_id)
    return replace(hello, **changes)


def wiped(hello):
    """Returns the Hello of the same server with an empty data directory."""
    member = replace(hello.member, incarnation=hello.member.incarnation + 50_000)
    return replace(hello, member=member, formed=False, boot_count=1, process=hello.process + 500)


def restarted(hello, **changes):
    """Returns the Hello after a restart on the same directory."""
    again = replace(hello, boot_count=hello.boot_count + 1, process=hello.process + 100)
    return replace(again, **changes)


def configuration_of(*hellos):
    members = tuple(hello.member for hello in hellos)
    return Configuration(CLUSTER, members, QuorumSizes(len(members), len(members), 1))


async def until(condition):
    """Waits until a condition holds. Fails after PATIENCE_S."""
    async with asyncio.timeout(PATIENCE_S):
        while not condition():  # noqa: ASYNC110 - there is no event to wait for
            await asyncio.sleep(0.002)


@dataclass
class Peer:
    """One server's transport with all its callbacks recorded."""

    hello: Hello
    transport: Transport = field(init=False)
    received: list[tuple[NodeId, Message]] = field(default_factory=list)
    frames: list[list[Message]] = field(default_factory=list)
    up: list[Member] = field(default_factory=list)
    alive: list[NodeId] = field(default_factory=list)
    down: list[NodeId] = field(default_factory=list)
    late_s: float = 0.0
    refused: list[Refusal] = field(default_factory=list)
    failed: list[Exception] = field(default_factory=list)

    @property
    def node(self):
        return self.hello.member.incarnation

    def on_messages(self, sender, messages):
        self.frames.append(messages)
        self.received += [(sender, message) for message in messages]


def make_peer(hello, members, options=None, listens=True, **more):
    """Returns a server that knows the addresses of ``members``. It is not started."""
    peer = Peer(hello)
    peer.transport = Transport(
        me=hello.member,
        hello=lambda: peer.hello,
        durable_record=lambda: peer.hello.durable_record,
        peers=[each.member for each in members],
        listen_urls=[hello.member.peer_url] if listens else [],
        on_messages=peer.on_messages,
        on_peer_up=peer.up.append,
        on_peer_alive=peer.alive.append,
        on_peer_down=peer.down.append,
        late_s=lambda: peer.late_s,
        is_loading=bool,
        on_refused=peer.refused.append,
        on_failed=peer.failed.append,
        options=options or TransportOptions(),
        **more,
    )
    MADE.append(peer)
    return peer


def make_peers(count, options=None):
    """Returns the servers 1..count of one cluster. They are not started."""
    hellos = [hello_of(i, port) for i, port in enumerate(free_ports(count), 1)]
    return [make_peer(hello, hellos, options) for hello in hellos]


async def start(*peers):
    """Starts peers and waits until all of them are connected."""
    for peer in peers:
        await peer.transport.start()
    nodes = {peer.node for peer in peers}
    await until(lambda: all(peer.transport.connected() == nodes - {peer.node} for peer in peers))


async def close(*peers):
    await asyncio.gather(*(peer.transport.close() for peer in peers))
