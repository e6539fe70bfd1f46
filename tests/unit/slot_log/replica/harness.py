"""Replicas whose links and disks a test drives by hand, without asyncio."""

import random
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, cast

from paxos_rsm.errors import PaxosRsmError
from paxos_rsm.machines.base import Position, Timeout
from paxos_rsm.machines.sessions import SessionMachine
from paxos_rsm.paxos.membership import Configuration
from paxos_rsm.paxos.messages import Envelope, Message
from paxos_rsm.paxos.node import Node
from paxos_rsm.paxos.settings import Settings
from paxos_rsm.server.kinds import policy_of
from paxos_rsm.slot_log.codec.frames import commands_frame, decode_frame
from paxos_rsm.slot_log.datadir.results_file import ResultsFile
from paxos_rsm.slot_log.datadir.snapshot_files import SnapshotStore
from paxos_rsm.slot_log.replica.driver.snapshot_keeper import Done, SnapshotKeeper, Work
from paxos_rsm.slot_log.replica.replica import Effects, Replica
from paxos_rsm.slot_log.replica.replica_settings import ReplicaSettings
from paxos_rsm.slot_log.replica.surroundings import Peers
from paxos_rsm.slot_log.replica.timing import notices as notices_module
from paxos_rsm.testing.engine.memory import MemoryFiles
from tests.unit.paxos.harness import SETTINGS, members


def pass_ticks(part: Any, ticks: int = 1, *arguments: Any) -> Any:
    """Advances the clock of a part of a replica, which then does the work of a tick. Returns the result."""
    part.ticks.now += ticks
    return part.tick(*arguments)


class Journal:
    """A machine that keeps every command in order and answers with their number. So a repeated command shows."""

    def __init__(self) -> None:
        self.commands: list[bytes] = []

    def apply(self, command: bytes, at: Position) -> bytes:
        self.commands.append(command)
        return b"%d" % len(self.commands)

    def query(self, request: bytes) -> bytes:
        return b" ".join(self.commands)

    def snapshot(self) -> Iterable[bytes]:
        return [b"\n".join(self.commands)]

    def restore(self, chunks: Iterable[bytes]) -> None:
        self.commands = b"".join(chunks).split(b"\n")

    def digest(self) -> bytes:
        return b"\n".join(self.commands)


class Sink:
    """The client's side of a session."""

    def __init__(self) -> None:
        self.session = 0
        self.next_seq = 0
        self.answers: dict[int, Any] = {}
        self.errors: list[PaxosRsmError] = []

    def opened(self, session: int, next_seq: int) -> None:
        self.session, self.next_seq = session, next_seq

    def results(self, first_seq: int, results: Sequence[Any]) -> None:
        for seq, result in enumerate(results, first_seq):
            self.answers.setdefault(seq, result)

    def failed(self, error: PaxosRsmError) -> None:
        self.errors.append(error)


class Notices:
    """Always makes the same notice."""

    is_paused = False

    def __init__(self, *timeouts: Timeout) -> None:
        self.timeouts = timeouts

    def time_ms(self) -> int:
        return 0

    def must_precede(self, frames: Sequence[bytes]) -> bool:
        return True

    def make(self) -> Sequence[Timeout]:
        return self.timeouts

    def with_seed(self, notice: list[Timeout]) -> list[Timeout]:
        return notice


class Server:
    """One replica and its driver."""

    def __init__(
        self,
        number: int,
        forming: Configuration,
        settings: ReplicaSettings,
        protocol: Settings,
        notices: Notices | None,
        now: Callable[[], float] = lambda: 0.0,
    ) -> None:
        self.number = number
        self.journal = Journal()
        node = Node(number, protocol, random.Random(number))
        machine = SessionMachine(self.journal, decode_frame, digest_slots=settings.digest_slots)
        files = MemoryFiles()
        files.mkdir("/data")
        store = SnapshotStore.open(files, "/data/snapshots")
        self.replica = Replica(
            node,
            machine,
            settings,
            cast(Peers, self),
            now=now,
            ask_turn=lambda: None,
            day_ms=lambda: 1,
            policy_of=policy_of,
            open_results=lambda: ResultsFile(files, "/data", number),
            notices=cast(notices_module.Notices, notices),
        )
        node.set_genesis(forming)
        self.up = True
        self.unsynced: list[Effects] = []
        self.keeper = SnapshotKeeper(self.replica, store, forming.cluster_id, self)
        self.has_slow_files = False
        self.file_work: list[tuple[Work, Done]] = []
        """Work that waits for slow files."""

    def discard(self, kinds):
        """These links have no queues."""

    def has_bulk_for(self, node):
        return False

    def work_on_files(self, work: Work, done: Done) -> None:
        if self.has_slow_files:
            self.file_work.append((work, done))
        else:
            done(work())

    def finish_file_work(self) -> None:
        self.has_slow_files = False
        for work, done in self.file_work:
            done(work())

    def cut(self, slices: Iterator[bytes]) -> Iterator[bytes]:
        return slices

    def installing(self, begins: bool) -> None:
        """Does nothing."""

    def loading(self, begins: bool) -> None:
        """Does nothing."""

    def report(self, event: str, detail: object = None) -> None:
        """Does nothing."""


class Servers:
    """Some servers and the messages between them."""

    def __init__(
        self,
        count: int = 3,
        protocol: Settings = SETTINGS,
        /,
        notices: Notices | None = None,
        **settings: int,
    ) -> None:
        self.forming = members(count)
        options = ReplicaSettings(**({"resend_ticks": 12, "session_timeout_ms": 100_000} | settings))
        self.now_s = 0.0
        """The clock of the replicas. Only a test advances it."""
        self.servers = {
            i: Server(i, self.forming, options, protocol, notices, lambda: self.now_s)
            for i in range(1, count + 1)
        }
        self.wire: list[tuple[int, int, Message]] = []
        self.cut: set[tuple[int, int]] = set()
        self.lossy: set[type] = set()
        self.slow_disks: set[int] = set()

    def __getitem__(self, number: int) -> Replica:
        return self.servers[number].replica

    @property
    def leading(self) -> list[int]:
        """The running servers that believe that they lead."""
        return [n for n, s in self.servers.items() if s.up and s.replica.node.proposer.leading]

    @property
    def leader(self) -> int:
        return self.leading[0]

    @property
    def others(self) -> list[int]:
        """All servers but the leader."""
        return [n for n in self.servers if n != self.leader]

    def isolate(self, number: int) -> None:
        self.cut = {(a, b) for a in self.servers for b in self.servers if number in (a, b) and a != b}

    def journal(self, number: int) -> list[bytes]:
        return self.servers[number].journal.commands

    def turn(self, number: int) -> None:
        """Takes turns until the replica has nothing more to do."""
        server = self.servers[number]
        for _ in range(50):
            effects = server.replica.turn()
            self._post(number, effects.messages)
            if effects.batch:
                server.unsynced.append(effects)
            server.replica.apply(effects)
            server.keeper.perform(effects.snapshot_tasks)
            if server.unsynced and number not in self.slow_disks:
                self.sync(number)
            elif not server.replica.needs_turn:
                return
        raise AssertionError(f"server {number} needs turns without end")

    def sync(self, number: int) -> None:
        """Makes everything written durable."""
        server = self.servers[number]
        if server.unsynced:
            last = server.unsynced[-1].batch
            server.unsynced = []
            server.replica.durable(last)

    def _post(self, sender: int, envelopes: Iterable[Envelope]) -> None:
        self.wire.extend((sender, e.to, e.message) for e in envelopes)

    def deliver_all(self) -> None:
        """Delivers messages until none is left."""
        for _ in range(100_000):
            if not self.wire:
                return
            sender, to, message = self.wire.pop(0)
            if (sender, to) in self.cut or not self.servers[to].up or type(message) in self.lossy:
                continue
            self.servers[to].replica.receive(sender, [message])
            self.turn(to)
        raise AssertionError("messages cause new ones without end")

    def run(self, ticks: int = 1) -> None:
        for _ in range(ticks):
            for number, server in self.servers.items():
                if server.up:
                    server.replica.tick()
                    self.turn(number)
            self.deliver_all()

    def elect(self) -> int:
        for _ in range(300):
            self.run()
            following = [s for s in self.servers.values() if s.up and s.replica.node.leader is not None]
            if len(self.leading) == 1 and len(following) == sum(s.up for s in self.servers.values()):
                return self.leader
        raise AssertionError("no leader")

    def stop(self, number: int) -> None:
        """Stops a server. The others see its streams break."""
        self.servers[number].up = False
        for other in self.servers:
            if other != number:
                self[other].peer_down(number)

    def open(self, number: int, session: int = 0) -> "Client":
        client = Client(self, number, session)
        self.turn(number)
        self.deliver_all()
        self.run(2)
        return client


class Client:
    """A client that is attached to one server."""

    def __init__(self, servers: Servers, number: int, session: int) -> None:
        self._servers = servers
        self.number = number
        self.sink = Sink()
        self.handle = servers[number].attach(self.sink, session)

    def submit(self, first_seq: int, *commands: bytes, deliver: bool = True) -> None:
        frame = commands_frame(self.sink.session, first_seq, 0, commands)
        self.handle.submit(frame, first_seq, len(commands))
        self._servers.turn(self.number)
        if deliver:
            self._servers.deliver_all()
