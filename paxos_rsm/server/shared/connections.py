"""The connections of a shared server to its workers."""

import json
import socket
import threading
from collections.abc import Collection
from typing import Any

UNSENT_BYTES_MAX = 1 << 20
"""Maximum bytes of the log that wait for a worker to read. Further lines go to the next worker."""


class Worker:
    """A process that uses the server."""

    def __init__(self, connection: socket.socket) -> None:
        self.connection = connection
        self.pid = 0
        self.since = 0.0
        """When it loaded its settings, on the monotonic clock."""
        self.differences: list[str] = []
        """Settings that are not those of the server, and "the code" if that is newer."""
        self.received = b""
        self._unsent = b""

    def send(self, message: bytes) -> bool:
        """Sends a line, without waiting. Returns False if the worker does not read."""
        if len(self._unsent) > UNSENT_BYTES_MAX:
            return False
        self._unsent += message + b"\n"
        try:
            self._unsent = self._unsent[self.connection.send(self._unsent) :]
        except BlockingIOError:
            pass  # the rest goes with the next message
        except OSError:
            return False
        return True


class WorkerConnections:
    """The connected workers. Each of them gets the latest state of the server, even if it connects later.

    Any thread may send. Only the workers' thread adds and removes workers, so it reads them without the lock.
    """

    def __init__(self) -> None:
        self._workers: dict[socket.socket, Worker] = {}
        self._state: dict[str, Any] = {"ready": False}
        self._lock = threading.RLock()

    def workers(self) -> Collection[Worker]:
        return self._workers.values()

    def worker_at(self, connection: socket.socket) -> Worker:
        return self._workers[connection]

    def add(self, connection: socket.socket) -> None:
        with self._lock:
            worker = Worker(connection)
            self._workers[connection] = worker
            worker.send(json.dumps(self._state).encode())

    def remove(self, connection: socket.socket) -> None:
        with self._lock:
            del self._workers[connection]
        connection.close()

    def broadcast(self, state: dict[str, Any]) -> None:
        with self._lock:
            self._state = state
            for worker in self._workers.values():
                worker.send(json.dumps(state).encode())

    def send_to_one(self, line: str) -> bool:
        """Sends a line to the first worker that reads. Returns False if there is none."""
        with self._lock:
            return any(each.send(line.encode()) for each in self._workers.values())
