"""The network between machines: connections and their faults.

A connection has two ends, which are transports as in asyncio. Bytes travel in order, at the speed of the link, and
arrive in pieces, which are smaller on a slow link. If the link is cut, they wait and arrive after it is restored,
because TCP repeats lost data. Connections that share a limit (``Network.limits``) take turns, piece by piece.

If the process of an end has died, arriving data is answered by a reset, as a kernel does. If its machine has lost its
power, nothing is answered until the machine is up again, so peers may wait for a long time.
"""

import asyncio
import errno
import ipaddress
import os
from collections import deque
from collections.abc import Callable
from random import Random
from typing import Any, cast

from paxos_rsm.testing.engine.bandwidth import Bandwidth
from paxos_rsm.testing.engine.links import SimulatedLinks
from paxos_rsm.testing.engine.loop import Process, SimulatedLoop, here
from paxos_rsm.testing.engine.machine import Machine

DELAY_S = 0.0002
"""Average latency without faults in seconds."""
WINDOW_BYTES = 256 * 1024
SEGMENT_BYTES = 64 * 1024
PACKET_BYTES = 1_460
PIECE_S = 0.001
"""A receiver gets the data of this many seconds in one piece: at least a packet, at most a segment."""
LIMITED_PIECE_S = 0.02
"""The same on a link with a limit. Such a link is busy for long, and smaller pieces would cost much CPU time."""
RETRY_S = 0.2
"""Seconds between attempts of TCP to send over a link that is cut."""
CONNECT_RETRY_S = 1.0

DATA, HALF_CLOSE, CLOSE, RESET = "data", "half-close", "close", "reset"


class Listener:
    """A port that a process has bound."""

    def __init__(self, network: "Network", process: Process, port: int) -> None:
        self.process = process
        self.port = port
        self.accept: Callable[[End], None] | None = None
        """Takes a new connection. None if the process does not listen yet."""
        self.arrived: asyncio.Queue[End] = asyncio.Queue()
        """Connections for ``sock_accept``."""
        self._network = network
        process.sockets[self] = None

    def process_died(self, silently: bool) -> None:
        self.close()

    def close(self) -> None:
        self.accept = None
        self.process.sockets.pop(self, None)
        self._network.listeners.pop((self.process.machine, self.port), None)


class Network(SimulatedLinks[Machine]):
    def __init__(self, loop: SimulatedLoop, random: Random) -> None:
        super().__init__()
        self.loop = loop
        self.random = random
        self.machines: dict[str, Machine] = {}
        """All machines by address."""
        self.delay_s = DELAY_S
        """Average latency in seconds."""
        self.round_trips: dict[frozenset[Machine], float] = {}
        """Additional round-trip time between two machines, in seconds."""
        self.bytes_per_s = 125e6
        self.slow_links: dict[Machine, float] = {}
        """Bytes per second of machines with slow links."""
        self.limits: dict[tuple[Machine, Machine], Bandwidth] = {}
        """Lasting limits by sender and receiver. Several links may share one. Never remove a limit; raise it."""
        self.silent: set[End] = set()
        """Closed ends that do not answer, so that the other end considers the connection open."""
        self.listeners: dict[tuple[Machine, int], Listener] = {}
        self.ends: dict[End, None] = {}
        """Both ends of all open connections."""
        self.on_sent: Callable[..., None] | None = None
        """Called with time, kind and bytes of everything that is sent, for traces."""
        self.make_socket: Callable[[End], Any] = lambda _end: None
        """Makes the socket that a transport returns."""
        self._next_port = 40_000

    def add_machine(self, name: str) -> Machine:
        machine = Machine(name, f"10.0.0.{len(self.machines) + 1}", self.random)
        self.machines[machine.address] = machine
        return machine

    def resolve(self, host: str) -> str | None:
        """Returns the IP address of a host as the running process sees it, or None if there is no such name."""
        try:
            address = ipaddress.ip_address(host)
        except ValueError:
            names = {machine.name: machine.address for machine in self.machines.values()}
            return here().machine.address if host == "localhost" else names.get(host)
        return here().machine.address if address.is_loopback or address.is_unspecified else host

    def bind(self, port: int) -> Listener:
        """Reserves a port of the machine whose code runs. Raises OSError if it is in use."""
        process = here()
        port = port or self.free_port()
        if (process.machine, port) in self.listeners:
            raise OSError(errno.EADDRINUSE, os.strerror(errno.EADDRINUSE))
        listener = self.listeners[process.machine, port] = Listener(self, process, port)
        return listener

    def free_port(self) -> int:
        """Returns a port that was never used."""
        self._next_port += 1
        return self._next_port

    async def connect(self, address: str, port: int) -> "End":
        """Returns a new connection. Waits while the machine does not answer. Raises ConnectionRefusedError."""
        process = here()
        machine, target = process.machine, self.machines.get(address)
        if target is None:
            raise OSError(errno.EHOSTUNREACH, os.strerror(errno.EHOSTUNREACH))
        while True:
            await asyncio.sleep(2 * self.delay(machine, target))
            if target.is_up and self.are_linked(machine, target):
                break
            await asyncio.sleep(CONNECT_RETRY_S)
        listener = self.listeners.get((target, port))
        if listener is None or listener.accept is None:
            raise ConnectionRefusedError(errno.ECONNREFUSED, os.strerror(errno.ECONNREFUSED))
        ours = End(self, process, (machine.address, self.free_port()), (address, port))
        theirs = End(self, listener.process, ours.peername, ours.sockname)
        ours.peer, theirs.peer = theirs, ours
        theirs.process.call(listener.accept, theirs)
        return ours

    def delay(self, sender: Machine, receiver: Machine) -> float:
        """Draws the one-way latency of a packet in seconds."""
        base_s = self.round_trips.get(frozenset((sender, receiver)), 0.0) / 2 if self.round_trips else 0.0
        return base_s + self.delay_s * (0.5 + self.random.random())

    def speed(self, sender: Machine, receiver: Machine) -> float:
        """Returns the bytes per second between two machines, which the slower of their links determines."""
        slow, usual = self.slow_links, self.bytes_per_s
        return min(slow.get(sender, usual), slow.get(receiver, usual)) if slow else usual

    def piece_bytes(self, sender: Machine, receiver: Machine) -> int:
        """Returns the maximum bytes that arrive in one piece."""
        size = self.speed(sender, receiver) * PIECE_S
        if limit := self.limits.get((sender, receiver)):
            size = min(size, limit.bytes_per_s * LIMITED_PIECE_S)
        return min(SEGMENT_BYTES, max(PACKET_BYTES, int(size)))


class End(asyncio.Transport):
    """One end of a connection."""

    peer: "End"

    def __init__(
        self, network: Network, process: Process, sockname: tuple[str, int], peername: tuple[str, int]
    ) -> None:
        super().__init__({"sockname": sockname, "peername": peername})
        self.network = network
        self.process = process
        self.machine = process.machine
        self.sockname = sockname
        self.peername = peername
        self.protocol: asyncio.BaseProtocol | None = None
        self.is_gone = False
        """Whether the process has lost this socket."""
        self._is_closing = False
        self._is_half_closing = False
        """Whether the end is closing for writes but still reads."""
        self._unsent: deque[memoryview] = deque()
        self._unsent_bytes = 0
        self._at_limit: deque[tuple[str, bytes]] = deque()
        """Packets that have yet to pass the limit of the link. The first one is passing it."""
        self._in_flight: deque[tuple[str, bytes]] = deque()
        self._window_bytes = WINDOW_BYTES
        self._free_at = 0.0
        """Time at which the link has taken all data so far."""
        self._arrives_at = 0.0
        self._inbox: deque[tuple[str, bytes]] = deque()
        self._is_paused = True
        self._has_paused_writer = False
        self._on_torn: Callable[[], None] | None = None
        self._high, self._low = 65_536, 16_384  # unsent bytes at which the writer pauses and resumes
        network.ends[self] = None
        process.sockets[self] = None

    def attach(self, protocol: asyncio.BaseProtocol) -> None:
        self.protocol = protocol
        protocol.connection_made(self)
        self.resume_reading()

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return self.network.make_socket(self) if name == "socket" else super().get_extra_info(name, default)

    def add_extra_info(self, **extra: Any) -> None:
        self._extra.update(extra)  # type: ignore[attr-defined]

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self.protocol = protocol

    def get_protocol(self) -> asyncio.BaseProtocol:
        return cast(asyncio.BaseProtocol, self.protocol)

    def is_closing(self) -> bool:
        return self._is_closing

    def is_reading(self) -> bool:
        return not self._is_paused

    def pause_reading(self) -> None:
        self._is_paused = True

    def resume_reading(self) -> None:
        self._is_paused = False
        self.process.call(self._read)

    def get_write_buffer_size(self) -> int:
        return self._unsent_bytes

    def get_write_buffer_limits(self) -> tuple[int, int]:
        return self._low, self._high

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        self._high = high if high is not None else 65_536 if low is None else 4 * low
        self._low = low if low is not None else self._high // 4

    def can_write_eof(self) -> bool:
        return True

    def write(self, data: Any) -> None:
        if self._is_closing or not data:
            return
        self._unsent.append(memoryview(bytes(data)))
        self._unsent_bytes += len(data)
        self._send()
        if self._unsent_bytes > self._high and not self._has_paused_writer:
            self._has_paused_writer = True
            self.get_protocol().pause_writing()

    def write_eof(self) -> None:
        if not self._is_closing:
            self._is_half_closing = True
            self._send()

    def close(self) -> None:
        if not self._is_closing:
            self._is_closing = True
            if not self._unsent:
                self._finish_close()

    def abort(self) -> None:
        self._reset(None)

    def tear(self, on_torn: Callable[[], None]) -> None:
        """Resets the connection in the middle of the next write, and then calls ``on_torn``."""
        self._on_torn = on_torn

    def vanish(self) -> None:
        """Closes this end. The other end is not notified while this one is in Network.silent."""
        self.network.silent.add(self)
        self.process.call(self._connection_lost, _reset_error())

    def _send(self) -> None:
        """Sends buffered data as far as the window allows. Once all is sent, completes a pending close."""
        piece_bytes = self.network.piece_bytes(self.machine, self.peer.machine)
        while self._unsent and self._window_bytes > 0:
            written = self._unsent.popleft()
            data = bytes(written[:piece_bytes])
            if len(written) > piece_bytes:
                self._unsent.appendleft(written[piece_bytes:])
            if self._on_torn is not None and len(data) > 1:  # fault: send a part, then reset
                self._transmit(DATA, data[: self.network.random.randrange(1, len(data))])
                self._reset(_reset_error())
                self._on_torn()
                return
            self._unsent_bytes -= len(data)
            self._window_bytes -= len(data)
            self._transmit(DATA, data)
        if self._unsent or self.is_gone:
            return
        if self._is_closing:
            self._finish_close()
        elif self._is_half_closing:
            self._is_half_closing = False
            self._transmit(HALF_CLOSE, b"")

    def _reset(self, error: Exception | None) -> None:
        if not self.is_gone:
            self._is_closing = True
            self._unsent.clear()
            self._unsent_bytes = 0
            self._transmit(RESET, b"")
            self.process.call(self._connection_lost, error)

    def _finish_close(self) -> None:
        self._transmit(CLOSE, b"")
        self.process.call(self._connection_lost, None)

    def _transmit(self, kind: str, data: bytes) -> None:
        if (self.machine, self.peer.machine) not in self.network.limits:
            self._put_on_link(kind, data)
            return
        self._at_limit.append((kind, data))
        if len(self._at_limit) == 1:
            self._enter_limit()

    def _enter_limit(self) -> None:
        loop, limit = self.network.loop, self.network.limits[self.machine, self.peer.machine]
        _, data = self._at_limit[0]
        loop.after(limit.carry(len(data), loop.now), self._leave_limit)

    def _leave_limit(self) -> None:
        now, limit = self.network.loop.now, self.network.limits[self.machine, self.peer.machine]
        self._arrives_at = max(self._arrives_at, now + limit.take_stall_s(now))
        self._put_on_link(*self._at_limit.popleft())
        if self._at_limit:
            self._enter_limit()

    def _put_on_link(self, kind: str, data: bytes) -> None:
        """Puts a packet on the link, and schedules its arrival after those of all earlier packets."""
        network = self.network
        now = network.loop.now
        self._free_at = max(now, self._free_at) + len(data) / network.speed(self.machine, self.peer.machine)
        delay_s = network.delay(self.machine, self.peer.machine)
        self._arrives_at = max(self._arrives_at, self._free_at + delay_s)
        if network.on_sent is not None:
            network.on_sent(now, kind, data)
        self._in_flight.append((kind, data))
        network.loop.after(self._arrives_at - now, self._arrive)

    def _arrive(self) -> None:
        """Delivers the oldest packet in flight. Retries later if the other end cannot be reached."""
        peer, network = self.peer, self.network
        if network.is_cut(self.machine, peer.machine) or not peer.machine.is_up or peer in network.silent:
            network.loop.after(RETRY_S, self._arrive)
            return
        peer.receive(*self._in_flight.popleft())

    def open_window(self, size: int) -> None:
        self._window_bytes += size
        if self.is_gone:
            return
        self._send()
        if self._has_paused_writer and self._unsent_bytes <= self._low:
            self._has_paused_writer = False
            self.get_protocol().resume_writing()

    def receive(self, kind: str, data: bytes) -> None:
        """Queues a packet for the process. If the socket is gone, answers with a reset, as a kernel does."""
        if not self.is_gone:
            self._inbox.append((kind, data))
            self.process.call(self._read)
        elif kind != RESET:
            self._transmit(RESET, b"")

    def _read(self) -> None:
        """Passes the queued packets to the protocol, unless it has paused reading."""
        while self._inbox and not self._is_paused and not self.is_gone:
            kind, data = self._inbox.popleft()
            if kind == DATA:
                self._deliver(data)
                self.peer.process.call(self.peer.open_window, len(data))
            elif kind == RESET:
                self._connection_lost(_reset_error())
            elif not self.get_protocol().eof_received():  # type: ignore[attr-defined]
                self.close()

    def _deliver(self, data: bytes) -> None:
        protocol = self.get_protocol()
        if not isinstance(protocol, asyncio.BufferedProtocol):
            protocol.data_received(data)  # type: ignore[attr-defined]
            return
        while data:
            buffer = memoryview(protocol.get_buffer(len(data)))
            size = min(len(buffer), len(data))
            buffer[:size] = data[:size]
            protocol.buffer_updated(size)
            data = data[size:]

    def process_died(self, silently: bool) -> None:
        if not self.is_gone:
            self._unregister()
            self._unsent.clear()
            if not silently:
                self._transmit(RESET if self._inbox else CLOSE, b"")

    def _connection_lost(self, error: Exception | None) -> None:
        if not self.is_gone:
            self._unregister()
            if self.protocol is not None:
                self.protocol.connection_lost(error)

    def _unregister(self) -> None:
        self.is_gone = self._is_closing = True
        self.network.ends.pop(self, None)
        self.process.sockets.pop(self, None)


def _reset_error() -> ConnectionResetError:
    return ConnectionResetError(errno.ECONNRESET, os.strerror(errno.ECONNRESET))
