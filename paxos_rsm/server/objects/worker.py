"""The processes that run commands for a server. ``contained.py`` is the server's side.

::

    server ---- forks at its start ----> supervisor ---- forks on request ----> worker

The supervisor has the code that the server imported, but none of its state, threads or descriptors. It kills the worker
on request, and when the server has ended. The worker loads a copy of the objects, and then runs rounds.
"""

import gc
import json
import logging
import mmap
import os
import resource
import select
import signal
import socket
import sys
import time
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from struct import Struct
from threading import Lock
from typing import NamedTuple, TypeAlias

import msgspec

from paxos_rsm.machines.effects import RoundStart, StateVersion
from paxos_rsm.objects.machine.executor import Job, Speculation
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from paxos_rsm.objects.state.stack import LARGE_STACK
from paxos_rsm.util.system import descriptors

LENGTH = Struct(">Q")
"""Precedes each message between server and worker."""
LOG_RECORD, OUTCOMES = b"l", b"o"
"""The first byte of the worker's messages."""
ROUND_S = 0.05
"""Seconds after which a round takes no further call, so that its first callers get their answers."""
NO_JOB = -1
DECODE_ROUND = msgspec.msgpack.Decoder(tuple[dict[str, StateVersion], list[Job], RoundStart]).decode
Machines: TypeAlias = Mapping[str, ObjectMachine]

log = logging.getLogger(__name__)


class WorkerState(NamedTuple):
    """What the worker does, or did when it ended."""

    job: int
    """The index of the running job, or NO_JOB."""
    since: float
    """When that began, by ``time.monotonic``."""
    lacks_memory: bool
    exit_code: int
    """Negative for a signal. It stays at that of SIGKILL if the supervisor was killed, too."""


STARTING = WorkerState(NO_JOB, 0.0, False, -signal.SIGKILL)


class WorkerProgress:
    """A WorkerState in shared memory. The server can read it while the worker hangs, and after a crash."""

    _LAYOUT, _JOB = Struct("=qd?q"), Struct("=qd")

    def __init__(self) -> None:
        self._memory = mmap.mmap(-1, self._LAYOUT.size)
        self.write(STARTING)

    def read(self) -> WorkerState:
        return WorkerState(*self._LAYOUT.unpack(self._memory))

    def write(self, state: WorkerState) -> None:
        self._memory[:] = self._LAYOUT.pack(*state)

    def begin(self, job: int) -> None:
        self._memory[: self._JOB.size] = self._JOB.pack(job, time.monotonic())


def message(data: bytes) -> bytes:
    """Returns the bytes to send for a message."""
    return LENGTH.pack(len(data)) + data


def fork(work: Callable[[], None]) -> int:
    """Starts a child that does nothing but ``work``. Returns its process id."""
    if process := os.fork():
        return process
    try:
        work()
        os._exit(0)
    finally:
        os._exit(1)


def supervise(
    control: socket.socket,
    objects: Machines,
    progress: WorkerProgress,
    memory_bytes: int,
    kept: Collection[int],
) -> None:
    """Runs the supervisor. Each request ends the worker. A request with a socket also starts the next one."""
    _detach_from_server({*kept, control.fileno()})
    while (request := socket.recv_fds(control, 1, 1))[0]:
        for connection in request[1]:
            progress.write(STARTING)
            ended, alive = os.pipe()  # `ended` becomes readable when the worker has exited
            worker = fork(partial(_work, control, connection, objects, progress, memory_bytes))
            os.close(alive)
            either = select.poll()
            either.register(control, select.POLLIN)
            either.register(ended, select.POLLIN)
            either.poll()  # until the next request, or the end of the worker
            os.kill(worker, signal.SIGKILL)
            exit_code = os.waitstatus_to_exitcode(os.waitpid(worker, 0)[1])
            progress.write(progress.read()._replace(exit_code=exit_code))
            os.close(connection)  # only now, so that the server finds the exit code
            os.close(ended)
    os.killpg(0, signal.SIGKILL)  # also ends the processes that commands have started


def _detach_from_server(kept: set[int]) -> None:
    """Gives up the process group, signal handlers and descriptors that the fork has inherited, except ``kept``."""
    os.setpgid(0, 0)
    gc.freeze()  # finalizers of the server's objects must not run here
    signal.set_wakeup_fd(-1)
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        # systemd signals all processes, but the server still needs this one while it stops.
        signal.signal(number, lambda *_: None)
    # The numbers stay in use, because objects of the server still have them.
    nothing = os.open(os.devnull, os.O_RDWR)
    for each in descriptors() - kept - {1, 2, nothing}:
        os.dup2(nothing, each, inheritable=not each)
    # The server's streams need its threads.
    sys.stdout, sys.stderr = (open(each, "w", 1, errors="backslashreplace", closefd=False) for each in (1, 2))  # noqa: SIM115


def _work(
    control: socket.socket, descriptor: int, objects: Machines, progress: WorkerProgress, memory_bytes: int
) -> None:
    """The main function of the worker: receives the objects' snapshots, and then runs rounds until they differ."""
    control.close()
    os.set_inheritable(descriptor, False)
    connection, sending = socket.socket(fileno=descriptor), Lock()
    connection.setblocking(True)
    stream = connection.makefile("rb")

    def send(data: bytes) -> None:
        with sending:  # a command may start threads that log
            connection.sendall(data)

    def receive() -> bytes:
        if len(length := stream.read(LENGTH.size)) < LENGTH.size:
            os._exit(0)
        return stream.read(*LENGTH.unpack(length))

    logging.getLogger().handlers[:] = [_Forwarding(send)]
    try:
        _limit_memory(memory_bytes)
        for machine in objects.values():
            machine.may_drop_data = True  # the server has decided that already
            if receive():
                machine.restore(iter(receive, b""))
            elif machine.exists:
                machine.clear()
        gc.freeze()
        speculation = Speculation(objects, progress.begin)
        while True:
            versions, jobs, start = DECODE_ROUND(receive())
            if not speculation.settle(versions):
                return  # The log has other changes, such as a new form. The next worker loads them.
            outcomes = message(OUTCOMES + msgspec.msgpack.encode(speculation.run(jobs, start, ROUND_S)))
            progress.begin(NO_JOB)  # a server that is slow to read must not blame the last call
            send(outcomes)
    except MemoryError:
        progress.write(progress.read()._replace(lacks_memory=True))
    except Exception:
        log.exception("the executor of the objects has failed")


def _limit_memory(memory_bytes: int) -> None:
    """Limits the growth of this process, and makes it the kernel's first choice if memory runs out. Needs Linux."""
    with suppress(MemoryError):
        LARGE_STACK.run(int)  # its stack is address space, not memory
    with suppress(OSError):
        Path("/proc/self/oom_score_adj").write_text("1000")
    with suppress(OSError, ValueError):  # a lower limit stays
        used_bytes = int(Path("/proc/self/statm").read_text().split()[0]) * mmap.PAGESIZE
        resource.setrlimit(resource.RLIMIT_AS, (used_bytes + memory_bytes,) * 2)


class _Forwarding(logging.Handler):
    """Sends log records to the server, which knows their format and destination."""

    def __init__(self, send: Callable[[bytes], None]) -> None:
        super().__init__()
        self._send = send

    def emit(self, record: logging.LogRecord) -> None:
        try:
            fields = vars(record) | {"msg": record.getMessage(), "args": None, "exc_info": None}
            if record.exc_info:
                fields["traceback"] = logging.Formatter().formatException(record.exc_info)
            plain = {str(name): _as_json(value) for name, value in fields.items()}
            self._send(message(LOG_RECORD + json.dumps(plain).encode()))
        except Exception:
            self.handleError(record)


def _as_json(value: object) -> object:
    """Returns a field of a log record as plain JSON, or else as text."""
    try:
        return json.loads(json.dumps(value, default=str))
    except (TypeError, ValueError):
        return str(value)
