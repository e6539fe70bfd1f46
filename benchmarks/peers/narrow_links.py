"""Limits the bandwidth between the servers of any system, with a proxy in front of each peer port.

The limit applies to each direction of each connection, because etcd's followers dial the connections that carry their
entries. The proxy of ``LocalCluster`` needs a port for each pair of servers, which etcd cannot be told to use.
"""

import socket
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from socketserver import BaseRequestHandler, ThreadingTCPServer
from threading import Thread

HOST = "127.0.0.1"
PIECE_BYTES = 16_384
CREDIT_S = 0.05
"""Seconds of unused bandwidth that a connection may make up for, because threads wake up late."""


def shrink_buffers(end: socket.socket) -> None:
    """Keeps the backlog at the sender, as a real link does. Loopback would buffer megabytes."""
    end.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 2 * PIECE_BYTES)
    end.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1460)


def forward(source: socket.socket, sink: socket.socket, bytes_per_s: float) -> None:
    free_at = 0.0
    with suppress(OSError):
        sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(PIECE_BYTES):
            free_at = max(free_at, time.monotonic() - CREDIT_S) + len(data) / bytes_per_s
            time.sleep(max(0, free_at - time.monotonic()))
            sink.sendall(data)
    with suppress(OSError):
        sink.shutdown(socket.SHUT_RDWR)


@contextmanager
def narrow_link(port: int, bytes_per_s: float) -> Iterator[int]:
    """Yields a free port that forwards its connections to ``port``."""

    class NarrowConnection(BaseRequestHandler):
        def handle(self) -> None:
            with socket.socket() as target, suppress(ConnectionError):
                shrink_buffers(target)
                target.connect((HOST, port))
                replies = Thread(target=forward, args=(target, self.request, bytes_per_s), daemon=True)
                replies.start()
                forward(self.request, target, bytes_per_s)
                replies.join()

    with ThreadingTCPServer((HOST, 0), NarrowConnection) as proxy:
        proxy.daemon_threads = True
        shrink_buffers(proxy.socket)
        Thread(target=proxy.serve_forever, kwargs={"poll_interval": 0.05}, daemon=True).start()
        try:
            yield proxy.server_address[1]
        finally:
            proxy.shutdown()
