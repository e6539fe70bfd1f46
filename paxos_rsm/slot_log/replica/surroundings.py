"""The network and the clocks of a member. A server or the simulator provides them."""

import asyncio
import os
import time
from collections.abc import Container, Mapping
from typing import Protocol

from paxos_rsm.machines.seeds import SEED_BYTES
from paxos_rsm.machines.upgrade import MemberCode
from paxos_rsm.paxos.membership import Configuration, Member
from paxos_rsm.paxos.messages import Envelope
from paxos_rsm.paxos.types import NodeId
from paxos_rsm.util.loop_clock import clock_of
from paxos_rsm.util.os.steady_clock import steady_s


class Peers(Protocol):
    """The streams to the other members."""

    def send(self, envelopes: list[Envelope]) -> None:
        """Queues messages. Never blocks, and drops messages to peers without a stream."""

    def discard(self, kinds: Container[type]) -> None:
        """Deletes the queued bulk messages of these kinds, because they are obsolete."""

    def has_bulk_for(self, node: NodeId) -> bool:
        """Whether bulk messages wait for the link to a peer."""

    def set_configuration(self, configuration: Configuration) -> None:
        """Connects to the members of the configuration, and disconnects from those that it removed."""

    def arrived(self) -> list[Member]:
        """Returns connected servers that were added as members and have not joined yet."""

    def rtts_ms(self) -> Mapping[NodeId, int]:
        """Returns the time to allow for a round trip to each connected peer that is not near."""

    def least_versions(self) -> Mapping[int, int]:
        """Returns the lowest code version among the members, for each versioned part of the state machine.

        A part is keyed by the timer number that identifies it in notices. Versions are 0 while any member is down.
        """

    def level_of(self, node: NodeId) -> int:
        """Returns the protocol level that a peer has announced. 0 unless it is connected."""

    def other_codes(self) -> Mapping[NodeId, MemberCode]:
        """Returns what each other member that is connected has announced about its service."""

    def other_forms(self) -> Mapping[int, set[int | None]]:
        """Returns the class forms that the other members run, keyed by the timer number of each class in notices.

        See ``FormedStateMachine``.
        """


class Clock:
    """The clocks of a server. The simulator replaces them."""

    def __init__(self, tick_ms: int) -> None:
        self.tick = tick_ms / 1000
        """Seconds between two ticks."""
        self.now = clock_of(asyncio.get_running_loop())
        """Returns the time of the event loop, in seconds."""

    def read_us(self) -> int:
        """Returns microseconds of a clock that never pauses, for read leases (paxos/read_leases.py)."""
        return int(steady_s() * 1_000_000)

    def work_s(self) -> float:
        """Returns the seconds of a clock that times the state machine. With uvloop, ``now`` stands still meanwhile."""
        return self.read_us() / 1_000_000

    def pause_s(self) -> float:
        """Returns the seconds between two steps of a backlog. A request needs several iterations of the event loop."""
        return 0.002

    def day_ms(self) -> int:
        """Returns the milliseconds since 1970. This clock may be wrong, and set back."""
        return time.time_ns() // 1_000_000

    def draw_seed(self) -> bytes:
        """Returns a secret, from which the commands of a service derive their random values."""
        return os.urandom(SEED_BYTES)
