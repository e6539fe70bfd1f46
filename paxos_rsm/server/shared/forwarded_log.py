"""Forwards the stderr of a shared server to its workers."""

import json
import sys

from paxos_rsm.server.shared.connections import WorkerConnections
from paxos_rsm.server.shared.messages import as_record, is_record, object_in
from paxos_rsm.util.printable import printable

FAILURE_PREFIX = "Error: "
"""Begins the last line of a server that fails. See ``run_server`` in ``server/process.py``."""


class ForwardedLog:
    """Replaces ``sys.stderr``, and forwards each complete line.

    ===========================  =============  =========================
    line                         goes to        and to the real stderr
    ===========================  =============  =========================
    a record of the log          one worker     if no worker takes it
    the failure of the server    all workers    always
    other, such as a traceback   one worker     always
    ===========================  =============  =========================

    The real stderr is a file in the data directory. It keeps the lines that a worker may never read.
    """

    def __init__(self, connections: WorkerConnections) -> None:
        self._connections = connections
        self._unfinished_line = ""

    def write(self, text: str) -> None:
        lines = (self._unfinished_line + text).split("\n")
        self._unfinished_line = lines.pop()
        for line in lines:
            self._forward(line)

    def flush(self) -> None:
        """Does nothing: lines are sent at once."""

    def _forward(self, line: str) -> None:
        if line.startswith(FAILURE_PREFIX):
            self._connections.broadcast({"failure": line.removeprefix(FAILURE_PREFIX)})
            _write_to_real_stderr(line)
        elif is_record(object_in(line)):
            is_sent = self._connections.send_to_one(line)
            if not is_sent:
                _write_to_real_stderr(line)
        else:
            self._connections.send_to_one(json.dumps(as_record(line)))
            _write_to_real_stderr(line)


def _write_to_real_stderr(line: str) -> None:
    if sys.__stderr__ is not None:
        print(printable(line), file=sys.__stderr__, flush=True)
