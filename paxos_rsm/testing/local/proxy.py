"""A TCP proxy between servers, which can cut, delay and throttle their connections. It runs in a separate process.

::

    n1 --dials--> 127.0.0.1:P12 ==[ link "n1>n2" ]==> 127.0.0.1:PEER2        only n1 knows the port P12
    n2 --dials--> 127.0.0.1:P21 ==[ link "n2>n1" ]==> 127.0.0.1:PEER1

A *link* is a listening port and the port to which it forwards. It has two *ways*: forward, from the dialing side, and
reverse. :mod:`paxos_rsm.testing.local.links` sends requests as lines of JSON on standard input, and each is answered by
a line on standard output once it is in force. All changes of a request are made in one iteration of the event loop, so
a partition starts on all links at once.

**Held** works like an unplugged cable. Nothing passes, and neither side is notified. The proxy keeps the data that
arrives, up to ``HELD_BYTES_MAX`` per connection, and delivers it when the way is free again, because a protocol must
tolerate old messages. Until then, new connections are accepted (by the kernel) but not forwarded. A TCP stream cannot
continue without a part of its data, so data is only lost together with its connection.

This file imports only the standard library and is run by its path, so that the process starts quickly. The process ends
when its standard input is closed.
"""

import asyncio
import json
import random
import socket
import sys
from collections import deque
from collections.abc import Callable
from typing import Any

HOST = "127.0.0.1"
HELD_BYTES_MAX = 4 << 20
"""Maximum bytes kept for one way of one connection while it is held or delayed. Beyond that the sender waits."""
PIECE_BYTES = 8 << 10
"""Bytes that a throttled way delivers at once."""
REQUEST_BYTES_MAX = 4 << 20
FORWARD, REVERSE = 0, 1

_EOF = object()  # the sender has closed its side
_LOST = object()  # the sender's connection is lost


class _Way:
    """The settings of one direction of a link, which all its connections share."""

    def __init__(self) -> None:
        self.held = False
        self.flapped = False
        self.delay_s = 0.0
        self.jitter_s = 0.0
        self.bytes_per_s = 0.0
        self.free_at = 0.0
        """Time until which a throttled way is busy with earlier data."""
        self.passed_bytes = 0
        self.pipes: set[_Pipe] = set()

    @property
    def stopped(self) -> bool:
        return self.held or self.flapped

    @property
    def plain(self) -> bool:
        return not (self.held or self.flapped or self.delay_s or self.jitter_s or self.bytes_per_s)

    def set(self, change: dict[str, Any]) -> None:
        """Applies the settings in a request. Others stay as they are."""
        self.held = bool(change.get("held", self.held))
        self.delay_s = change.get("delay_ms", self.delay_s * 1000) / 1000
        self.jitter_s = change.get("jitter_ms", self.jitter_s * 1000) / 1000
        self.bytes_per_s = change.get("bytes_per_s", self.bytes_per_s)
        self.changed()

    def changed(self) -> None:
        """Delivers waiting data where the new settings allow it."""
        self.free_at = 0.0
        for pipe in list(self.pipes):
            pipe.hurry()


class _Pipe:
    """One direction of a connection. Invariant: bytes are delivered in the order in which they arrived."""

    def __init__(self, way: _Way, rng: random.Random, on_ended: Callable[[], None]) -> None:
        self.source: asyncio.Transport | None = None
        self.sink: asyncio.Transport | None = None
        self.ended = False
        """Whether the sink was told that the data has ended."""
        self.waiting_bytes = 0
        self.blocked = False
        """Whether the sink's write buffer is full."""
        self._way = way
        self._rng = rng
        self._on_ended = on_ended
        self._items: deque[tuple[float, Any]] = deque()
        self._last_due = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self._paused = False
        self._dead = False
        self._loop = asyncio.get_running_loop()
        way.pipes.add(self)

    def put(self, item: Any) -> None:
        """Takes bytes, _EOF or _LOST from the source. Delivers it at once if nothing delays it, or else queues it."""
        if self._dead:
            return
        way = self._way
        if way.plain and not self._items and self.sink is not None and not self.blocked:
            self._deliver(item)
        elif way.bytes_per_s and isinstance(item, bytes):
            for at in range(0, len(item), PIECE_BYTES):
                self._queue(item[at : at + PIECE_BYTES])
        else:
            self._queue(item)
        if self._items:
            self.pump()

    def _queue(self, item: Any) -> None:
        """Queues an item with the time when it is due, after delay, jitter and throttling."""
        way, now = self._way, self._loop.time()
        length = len(item) if isinstance(item, bytes) else 0
        due = now + way.delay_s + (self._rng.uniform(0, way.jitter_s) if way.jitter_s else 0.0)
        if way.bytes_per_s:
            way.free_at = max(way.free_at, now) + length / way.bytes_per_s
            due = max(due, way.free_at + way.delay_s)
        self._last_due = max(self._last_due, due)
        self._items.append((self._last_due, item))
        self.waiting_bytes += length

    def pump(self) -> None:
        """Delivers everything that is due, and sets a timer for the rest."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        while self._items and self.sink is not None and not self.blocked and not self._way.stopped:
            due, item = self._items[0]
            if due > self._loop.time():
                self._timer = self._loop.call_at(due, self.pump)
                break
            self._items.popleft()
            if isinstance(item, bytes):
                self.waiting_bytes -= len(item)
            self._deliver(item)
        self._apply_backpressure()

    def hurry(self) -> None:
        """Shortens the delays of waiting data to those of the way's new settings."""
        way = self._way
        latest = self._loop.time() + way.delay_s + way.jitter_s
        if not way.bytes_per_s:
            self._items = deque((min(due, latest), item) for due, item in self._items)
            self._last_due = min(self._last_due, latest)
        self.pump()

    def stop(self) -> None:
        """Discards waiting data, because the sink is gone."""
        self._dead = True
        self._items.clear()
        self.waiting_bytes = 0
        self._way.pipes.discard(self)
        self.pump()  # with nothing to deliver, this cancels the timer and resumes the source

    def _deliver(self, item: Any) -> None:
        """Writes bytes to the sink, or passes on the end or the loss of the source."""
        sink = self.sink
        if sink is None or self._dead or (sink.is_closing() and isinstance(item, bytes)):
            return  # the sink is gone
        if item is _LOST:
            self.ended = True
            sink.abort()
        elif item is _EOF:
            self.ended = True
            try:
                if not sink.is_closing():
                    sink.write_eof()
            except OSError:  # the connection was reset, and the event loop has not noticed yet
                sink.abort()
            self._on_ended()
        else:
            self._way.passed_bytes += len(item)
            sink.write(item)

    def _apply_backpressure(self) -> None:
        """Pauses reading from the source while too many bytes are queued, and resumes it afterwards."""
        full = self.waiting_bytes > HELD_BYTES_MAX
        if self.source is None or self.source.is_closing() or full == self._paused:
            return
        self._paused = full
        if full:
            self.source.pause_reading()
        else:
            self.source.resume_reading()


class _ProxySocket(asyncio.Protocol):
    """One socket of a proxied connection. It feeds the pipe ``inbound``, and the pipe ``outbound`` writes to it."""

    def __init__(self, connection: "_Connection", inbound: _Pipe, outbound: _Pipe) -> None:
        self._connection = connection
        self._inbound = inbound
        self._outbound = outbound
        self.transport: asyncio.Transport | None = None
        self.lost = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        if not isinstance(transport, asyncio.Transport):
            raise TypeError(f"not a stream: {transport!r}")
        transport.set_write_buffer_limits(high=1 << 20)
        self.transport = transport
        self._inbound.source = transport
        self._outbound.sink = transport
        self._outbound.pump()

    def data_received(self, data: bytes) -> None:
        self._inbound.put(data)

    def eof_received(self) -> bool:
        if self._connection.undialed:
            self._connection.abort()  # the dialing side has given up before the connection was forwarded
        self._inbound.put(_EOF)
        return True

    def connection_lost(self, exc: Exception | None) -> None:
        self.lost = True
        self._outbound.stop()
        # Without an error, this process closed the socket or the peer has ended its data.
        self._inbound.put(_EOF if exc is None else _LOST)
        self._connection.settle()

    def pause_writing(self) -> None:
        self._outbound.blocked = True

    def resume_writing(self) -> None:
        self._outbound.blocked = False
        self._outbound.pump()


class _Connection:
    def __init__(self, link: "Link") -> None:
        self._link = link
        forward, reverse = (_Pipe(way, link.rng, self.settle) for way in link.ways)
        self.pipes = (forward, reverse)
        self.near = _ProxySocket(self, forward, reverse)
        self.far = _ProxySocket(self, reverse, forward)
        self._dialing: asyncio.Task[None] | None = None

    @property
    def undialed(self) -> bool:
        """Whether it is not forwarded yet, because the link was held when it was opened."""
        return self._dialing is None

    def dial(self) -> None:
        """Opens the connection to the link's target, unless the link is held or this was done before."""
        if self.undialed and not self.near.lost and not self._link.ways[FORWARD].stopped:
            self._dialing = asyncio.get_running_loop().create_task(self._dial())

    async def _dial(self) -> None:
        try:
            await asyncio.get_running_loop().create_connection(lambda: self.far, HOST, self._link.target)
        except OSError:
            self.abort()
            return
        if self.near.lost:
            self.abort()

    def abort(self) -> None:
        """Closes both sockets at once. Waiting data is lost."""
        for end in (self.near, self.far):
            if end.transport is not None:
                end.transport.abort()
            else:
                end.lost = True
        self.settle()

    def settle(self) -> None:
        """Closes the connection if both directions have ended, and forgets it if both sockets are gone."""
        if self.near.lost and (self.far.lost or self.undialed):
            for pipe in self.pipes:
                pipe.stop()
            self._link.connections.discard(self)
        elif all(pipe.ended for pipe in self.pipes):
            for end in (self.near, self.far):
                if end.transport is not None:
                    end.transport.close()


class Link:
    def __init__(self, port: int, target: int, rng: random.Random) -> None:
        self.port = port
        self.target = target
        self.rng = rng
        self.ways = (_Way(), _Way())
        self.connections: set[_Connection] = set()
        self.accepted = 0
        self._server: asyncio.Server | None = None

    async def listen(self) -> None:
        if self._server is None:
            self._server = await asyncio.get_running_loop().create_server(
                self._accept, HOST, self.port, reuse_address=True, family=socket.AF_INET
            )

    def refuse(self) -> None:
        if self._server is not None:
            self._server.close()
            self._server = None
        self.drop()

    def drop(self) -> None:
        for connection in list(self.connections):
            connection.abort()

    def changed(self) -> None:
        """Forwards connections that were opened while the link was held, if it is free now."""
        for connection in list(self.connections):
            connection.dial()

    def stats(self) -> dict[str, Any]:
        waiting = [sum(pipe.waiting_bytes for pipe in way.pipes) for way in self.ways]
        return {
            "passed_bytes": [way.passed_bytes for way in self.ways],
            "waiting_bytes": waiting,
            "connections": len(self.connections),
            "accepted": self.accepted,
        }

    def _accept(self) -> _ProxySocket:
        self.accepted += 1
        connection = _Connection(self)
        self.connections.add(connection)
        connection.dial()
        return connection.near


class _Flapper:
    """Holds and frees some ways in turns. ``change`` is the request."""

    def __init__(self, ways: "list[tuple[Link, _Way]]", change: dict[str, Any]) -> None:
        self.ways = {way for _, way in ways}
        self._links = dict.fromkeys(link for link, _ in ways)
        self._times_s = change["up_ms"] / 1000, change["down_ms"] / 1000
        self._drop = bool(change.get("drop"))
        self._is_down = False
        self._toggle()

    def stop(self) -> None:
        self._timer.cancel()
        self._set_down(False)

    def _toggle(self) -> None:
        self._set_down(not self._is_down)
        self._timer = asyncio.get_running_loop().call_later(self._times_s[self._is_down], self._toggle)

    def _set_down(self, is_down: bool) -> None:
        self._is_down = is_down
        for link in self._links if self._drop and is_down else ():
            link.drop()
        for way in self.ways:
            way.flapped = is_down
            way.changed()
        for link in self._links:
            link.changed()


class Proxy:
    def __init__(self, ports: dict[str, tuple[int, int]], seed: int | None = None) -> None:
        """``ports`` has the listening port and the target port of each link, by name."""
        rng = random.Random(seed)
        self.links = {name: Link(port, target, rng) for name, (port, target) in ports.items()}
        self._flappers: list[_Flapper] = []

    async def listen(self) -> None:
        for link in self.links.values():
            await link.listen()

    async def answer(self, request: dict[str, Any]) -> dict[str, Any]:
        """Executes a request of links.py, with ``accept`` after all other changes. Raises OSError."""
        if request.get("stats"):
            return {name: link.stats() for name, link in self.links.items()}
        accepting: list[Link] = []
        for change in request["changes"]:
            links = [self.links[name] for name in change.get("links", ())]
            ways = [(self.links[name], self.links[name].ways[way]) for name, way in change.get("ways", ())]
            match change["do"]:
                case "set":
                    for link, way in ways:
                        way.set(change)
                        link.changed()
                case "flap":
                    self._stop_flapping(ways)
                    self._flappers.append(_Flapper(ways, change))
                case "steady":
                    self._stop_flapping(ways)
                case "drop":
                    for link in links:
                        link.drop()
                case "refuse":
                    for link in links:
                        link.refuse()
                case "accept":
                    accepting += links
        for link in accepting:
            await link.listen()
        return {}

    def _stop_flapping(self, ways: list[tuple[Link, _Way]]) -> None:
        for flapper in list(self._flappers):
            if flapper.ways.intersection(way for _, way in ways):
                flapper.stop()
                self._flappers.remove(flapper)


async def _serve() -> None:
    """Executes requests from standard input until it is closed. The first one defines the links."""
    loop = asyncio.get_running_loop()
    reader = asyncio.StreamReader(limit=REQUEST_BYTES_MAX)
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), sys.stdin)
    proxy: Proxy | None = None
    while line := await reader.readline():
        try:
            request = json.loads(line)
            if proxy is None:
                proxy = Proxy(request["ports"], request.get("seed"))
                await proxy.listen()
                answer: dict[str, Any] = {}
            else:
                answer = await proxy.answer(request)
            reply: dict[str, Any] = {"answer": answer}
        except (OSError, ValueError, KeyError, TypeError) as error:
            reply = {"error": f"{type(error).__name__}: {error}"}
        sys.stdout.write(json.dumps(reply) + "\n")
        sys.stdout.flush()


if __name__ == "__main__":
    asyncio.run(_serve())
