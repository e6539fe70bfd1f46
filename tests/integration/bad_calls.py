"""An object whose calls misbehave on request, and the processes that run them."""

import ctypes
import logging
import multiprocessing
import os
import resource
import signal
import time
import uuid
import weakref
from dataclasses import dataclass
from pathlib import Path

from paxos_rsm import Replicated, command, query
from paxos_rsm.objects.codec.node import NotAgreed


class Risky(Replicated):
    totals: dict[str, int]
    texts: dict[int, str]

    @command
    def add(self, key: str) -> int:
        self.totals[key] = self.totals.get(key, 0) + 1
        self.texts[0] = str(uuid.uuid4())
        return self.totals[key]

    @command
    def misbehave(self, how: str, marker: str = "") -> None:
        self.totals["lost"] = 1
        if marker:
            Path(marker).touch()
        BAD[how]()

    @command
    def misbehave_later(self, how: str) -> int:
        return self.after(0, self.misbehave, how)

    @command
    def call_off(self, timer: int) -> bool:
        return self.cancel(timer)

    @command
    def die_once(self, marker: str) -> int:
        total = self.add(marker)
        if not Path(marker).exists():
            Path(marker).touch()
            os.kill(os.getpid(), signal.SIGKILL)
        return total

    @command
    def fill(self, count: int, size: int) -> None:
        self.texts.update({number: os.urandom(size // 2).hex() for number in range(count)})

    @command
    def report(self) -> int:
        logging.getLogger("shop").warning("from a command", extra={"order": 7})
        return os.getpid()

    @command
    def log_field(self, kind: str) -> None:
        logging.getLogger("shop").warning("a field with %s", kind, extra={"field": FIELDS[kind]})

    @command
    def terminate_a_child(self) -> int:
        child = _waiting_child()
        child.terminate()
        child.join()
        return child.exitcode

    @command
    def fail_beside_a_child(self, how: str, pid_file: str) -> None:
        Path(pid_file).write_text(str(_waiting_child().pid))
        BAD[how]()

    @command
    def litter(self) -> int:
        return self.litter_in_query()

    @query
    def litter_in_query(self) -> int:
        """Builds a large cycle, and returns how many of those are in memory."""
        cycle = Cycle()
        cycle.parts = [[cycle] for _ in range(250_000)]
        CYCLES.add(cycle)
        return len(CYCLES)

    @command
    def remove_text(self, number: int) -> None:
        del self.texts[number]

    @command
    def set_text(self, number: int, size: int) -> None:
        self.texts[number] = "x" * size

    @query
    def get(self, key: str) -> int:
        return self.totals.get(key, 0)

    @query
    def sizes(self) -> tuple[int, int]:
        return len(self.texts), len(self._timers)

    @query
    def spin(self) -> None:
        _loop()


class Cycle:
    pass


CYCLES = weakref.WeakSet()


def _waiting_child():
    child = multiprocessing.get_context("fork").Process(target=signal.pause)
    child.start()
    return child


@dataclass(frozen=True)
class Fuse:
    """Ends any process but the server that decodes it, once the marker file exists. Each end adds a byte to that."""

    marker: str
    server: int

    def __post_init__(self):
        if Path(self.marker).exists() and os.getpid() != self.server:
            with open(self.marker, "a") as file:
                file.write("x")
            os._exit(4)


class Unloadable(Replicated):
    fuses: list[Fuse]

    @command
    def add(self, marker: str, server: int) -> int:
        self.fuses.append(Fuse(marker, server))
        return len(self.fuses)


class Uncopyable(Replicated):
    count: int = 0

    @query
    def poison(self) -> None:
        """Makes the snapshots of this object fail in the server's process."""

        def refuse(_value):
            raise NotAgreed

        self._own_journal().definition.shapes["count"].to_encode = refuse

    @command
    def touch(self) -> None:
        self.count += 1


def _loop():
    while True:
        try:
            time.monotonic()
        except Exception:
            continue


def _crash():
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    ctypes.string_at(0)


@dataclass(frozen=True)
class Article:
    name: str


FIELDS = {
    "records as keys": {Article("bolt"): 3},
    "tuples as keys": {(1, 2): 3},
    "a huge number": 1 << 80,
    "a surrogate": "\udc80",
}

BAD = {
    "loop": _loop,
    "loop in C": lambda: sum(range(10**15)),
    "hog": lambda: [bytearray(1 << 20) for _ in range(10_000)],
    "exit": lambda: os._exit(3),
    "crash": _crash,
    "raise": lambda: 1 / 0,
}


def descendants(pid):
    """Returns the running processes below one, parents first."""
    parents = {}
    for stat in Path("/proc").glob("[0-9]*/stat"):
        try:
            state, parent = stat.read_text().rpartition(")")[2].split()[:2]
        except OSError:
            continue  # the process has ended
        if state != "Z":
            parents[int(stat.parent.name)] = int(parent)
    found = [pid]
    for each in found:
        found += [child for child, parent in parents.items() if parent == each]
    return found[1:]


def is_running(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False
