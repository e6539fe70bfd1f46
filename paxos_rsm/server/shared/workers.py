"""The thread that keeps a shared server running as long as workers need it."""

import json
import os
import selectors
import signal
import socket
import threading
import traceback
from collections.abc import Mapping
from typing import Any

from paxos_rsm.server.shared.connections import Worker, WorkerConnections
from paxos_rsm.server.shared.differences import ServerBaseline
from paxos_rsm.server.shared.forwarded_log import ForwardedLog
from paxos_rsm.server.shared.messages import is_introduction, object_in

INTRODUCTION_BYTES_MAX = 1 << 20
"""Maximum length of a worker's line."""


class Workers(threading.Thread):
    """Accepts workers and reads their introductions. However this thread ends, it ends the server by SIGTERM."""

    def __init__(self, listener: socket.socket, introduction: Mapping[str, Any], linger_s: float) -> None:
        super().__init__(name="workers", daemon=True)
        self._listener = listener
        self._starter = introduction
        """The introduction of the worker that has started the server."""
        self._linger_s = linger_s
        self._baseline = ServerBaseline(introduction)
        self._connections = WorkerConnections()
        self.log = ForwardedLog(self._connections)
        self._is_over = False
        """Whether this thread has decided to end the server."""

    def report_ready(self, is_ready: bool) -> None:
        """Tells the workers that the server accepts clients, or that it stops."""
        if is_ready:
            self._baseline.record_sources()
            self._connections.broadcast({"ready": True})
        elif not self._is_over:
            self._connections.broadcast({"ready": False, "stopped": True})

    def write(self, text: str) -> None:
        """Adds text to the log, whether or not ``sys.stderr`` has been replaced."""
        self.log.write(text)

    def run(self) -> None:
        """Watches the workers until the server is not needed any more, and ends it."""
        try:
            with selectors.DefaultSelector() as selector:
                selector.register(self._listener, selectors.EVENT_READ)
                while not self._is_outdated() and self._await_workers(selector):
                    pass
        except Exception:
            self.write(traceback.format_exc())  # now, because the signal may end the process at once
        finally:
            self._is_over = True
            self._connections.broadcast({"ready": False})
            os.kill(os.getpid(), signal.SIGTERM)

    def _await_workers(self, selector: selectors.BaseSelector) -> bool:
        """Waits for workers that come, speak or leave. Returns False if there has been none for too long."""
        events = selector.select(None if self._connections.workers() else self._linger_s)
        for key, _ in events:
            connection: Any = key.fileobj
            if connection is self._listener:
                selector.register(self._accept(), selectors.EVENT_READ)
            elif not self._read(self._connections.worker_at(connection)):
                selector.unregister(connection)
                self._connections.remove(connection)
        return bool(events)

    def _accept(self) -> socket.socket:
        connection, _ = self._listener.accept()
        connection.setblocking(False)
        self._connections.add(connection)
        return connection

    def _read(self, worker: Worker) -> bool:
        """Reads what a worker has sent. Returns False if it has ended, or has sent anything but an introduction."""
        try:
            data = worker.connection.recv(1 << 16)
        except OSError:
            return False
        *lines, worker.received = (worker.received + data).split(b"\n")
        for introduction in map(object_in, lines):
            if not is_introduction(introduction):
                return False
            self._introduce(worker, introduction)
        return bool(data) and len(worker.received) <= INTRODUCTION_BYTES_MAX

    def _introduce(self, worker: Worker, introduction: Mapping[str, Any]) -> None:
        """Records how a worker's settings and code differ from the server's, and warns the worker if they do."""
        worker.pid = introduction["pid"]
        worker.since = introduction["since"]
        worker.differences = list(self._baseline.differences(introduction))
        if worker.differences:
            others = [str(each.pid) for each in self._connections.workers() if not each.differences]
            warning = (
                f"the server of {self._starter['config']['name']} runs with an earlier form of "
                f"{', '.join(worker.differences)}. It will switch to the form of process {worker.pid} once these "
                f"processes have ended: {', '.join(others) or 'none'}"
            )
            worker.send(json.dumps({"level": "warning", "logger": "server", "msg": warning}).encode())

    def _is_outdated(self) -> bool:
        """Whether only workers with other settings or code are left, and one of them has loaded them later."""
        workers = self._connections.workers()
        is_used = any(not each.differences for each in workers)
        return not is_used and any(each.since > self._starter["since"] for each in workers)
