"""Replaces functions outside the event loop that a program may use. They are simulated, refused, or unchanged.

====================================================  ==========================================================
``time.time``, ``monotonic``, ``perf_counter``, ...   simulated: the clocks of the process's machine
``datetime.now``, ``utcnow``, ``today``               simulated with the same clocks
``time.thread_time``, ``process_time``                simulated: each reading is one millisecond higher
``random``, ``secrets``, ``uuid4``, ``os.urandom``    simulated: drawn from the seed
sockets that are passed to the event loop             simulated (sockets.py)
``asyncio.to_thread``, executors                      simulated: the function runs a little later, on the event loop
``logging``, reading and writing files, environment   unchanged
``time.sleep``, threads, blocking sockets             refused
subprocesses, ``os.fork``, grpcio's channels          refused
====================================================  ==========================================================

The commands of a service get their logged times and random values, as in production.

The names are replaced permanently in every module that has imported them, and where they are default arguments of the
module's functions and methods. That affects nothing else, because each seed has its own operating-system process.
"""

import asyncio
import datetime
import itertools
import os
import random
import socket
import subprocess
import sys
import threading
import time
import uuid
from collections.abc import Callable, Iterable
from contextlib import closing, suppress
from functools import cache
from inspect import unwrap
from types import FunctionType, ModuleType
from typing import Any, NamedTuple, NoReturn

from paxos_rsm.net.tls import tls
from paxos_rsm.services.machine import timed_uuids
from paxos_rsm.services.machine.sources import real_function, step_values
from paxos_rsm.testing.engine.another_day import datetime_classes, keep_real_datetime_in_msgspec
from paxos_rsm.testing.engine.loop import CURRENT
from paxos_rsm.testing.engine.machine import EPOCH_S
from paxos_rsm.testing.world.not_simulated import NotSimulated
from paxos_rsm.testing.world.sockets import SimulatedSocket, WorldLoop
from paxos_rsm.util.os import resources
from paxos_rsm.util.os.heap import return_free_memory
from paxos_rsm.util.os.memory_limit import memory_limit_bytes
from paxos_rsm.util.os.process import process_name

SIMULATION = "paxos_rsm.testing.world", "paxos_rsm.testing.engine"
MEMORY_BYTES = 64 << 20
MEMORY_LIMIT_BYTES = 1 << 40
CPU_STEP_S = 0.001
"""Seconds between two readings of CPU time, so that code which pauses after some work also does so here."""

MACHINE = [
    (resources.memory_bytes, lambda: MEMORY_BYTES),
    (resources.open_descriptors, lambda: 0),
    (memory_limit_bytes, lambda: MEMORY_LIMIT_BYTES),
    (return_free_memory, lambda: asyncio.sleep(0)),
]
"""Replacements for what servers report about their machine."""

FUNCTIONS = (FunctionType, staticmethod, classmethod)

REFUSED = {
    "time.sleep": "time.sleep would stop all simulated processes: use await asyncio.sleep",
    "threads": "a simulated program has one event loop and no threads: use asyncio and AsyncClient, or "
    "asyncio.to_thread for computations",
    "fork": "a simulated program cannot start processes: use world.process for each of them",
    "grpcio": "grpcio uses its own threads and sockets, which are not simulated: use AsyncClient",
}


class PatchSites(NamedTuple):
    """The module namespaces and the functions with default arguments that refer to a function to replace."""

    namespaces: list[dict[str, Any]]
    functions: list[FunctionType]


def find_patch_sites() -> PatchSites:
    """Finds all references to the functions to replace. Call it before the fork: a child would copy all it reads."""
    with closing(WorldLoop(random.Random())) as loop:
        originals = {id(original) for original, _ in _replacements(loop, random.Random())}

    def has_any(values: Iterable[Any]) -> bool:
        return not originals.isdisjoint(map(id, values))

    sites = PatchSites([], [])
    modules: dict[str, Any] = dict(sys.modules)  # a program may put any object there
    for name, module in modules.items():
        if not isinstance(module, ModuleType) or name.startswith(SIMULATION):
            continue
        if has_any(vars(module).values()):
            sites.namespaces.append(vars(module))
        functions = _with_defaults(module, len(vars(module)))
        sites.functions.extend(function for function in functions if has_any(function.__defaults__ or ()))
    return sites


@cache
def _with_defaults(module: ModuleType, _size: int) -> list[FunctionType]:
    """Returns the functions of a module, and the methods of its classes, that have default arguments.

    ``_size`` is only part of the cache key, because a notebook or a module that is being imported gets more functions.
    """
    members: list[Any] = []
    for value in list(vars(module).values()):
        if not isinstance(value, type):
            members.append(value)
        elif value.__module__ == module.__name__:
            members += vars(value).values()
    unwrapped = [unwrap(member) for member in members if type(member) in FUNCTIONS]
    functions = [each for each in unwrapped if type(each) is FunctionType and each.__defaults__]
    return [function for function in functions if not str(function.__module__).startswith(SIMULATION)]


def patch_surroundings(loop: WorldLoop, rng: random.Random, sites: PatchSites) -> None:
    """Replaces clocks, randomness, sockets and threads for the rest of this operating-system process."""
    import time_machine  # noqa: F401 (a service needs it, and cannot import it while the clocks are replaced)

    SimulatedSocket.network = loop.network
    loop.certificates.install()
    keep_real_datetime_in_msgspec()
    fakes = {id(original): replacement for original, replacement in _replacements(loop, rng)}
    for names in sites.namespaces:
        names.update({name: fakes[id(value)] for name, value in names.items() if id(value) in fakes})
    for function in sites.functions:
        function.__defaults__ = tuple(fakes.get(id(each), each) for each in function.__defaults__ or ())
    _seed_generators(rng)
    threading.Thread.start = _refusal("threads")  # type: ignore[method-assign]
    subprocess.Popen.__init__ = _refusal("fork")  # type: ignore[method-assign]


def _replacements(loop: WorldLoop, rng: random.Random) -> list[tuple[Any, Any]]:
    pairs = [
        *_clocks(loop),
        *_randomness(rng),
        *_refusals(),
        *MACHINE,
        (process_name, _process_name),
        (socket.socket, SimulatedSocket),
        (socket.getaddrinfo, lambda host, port, *_, **__: loop.resolve(host, port)),
        (tls.own_certificate, loop.certificates.own_certificate),
    ]
    # A default may have kept a function before a service put its stand-in there.
    return [*pairs, *((real_function(original), replacement) for original, replacement in pairs)]


def _process_name() -> str:
    """Replaces ``process_name``, which differs between runs of a seed. Clients send it as the owner of locks."""
    process = CURRENT.get()
    return f"{'world' if process is None else process.machine.name}:1"


def _clocks(loop: WorldLoop) -> list[tuple[Any, Any]]:
    """Returns each real clock function or date class, paired with its simulated replacement."""

    def wall() -> float:
        logged = step_values()
        if logged is not None:
            return logged.time_ns() / 1e9
        process = CURRENT.get()
        return EPOCH_S + loop.now if process is None else process.machine.wall(loop.now)

    readings = itertools.count()

    def cpu_time() -> float:
        return next(readings) * CPU_STEP_S

    def in_ns(clock: Callable[[], float]) -> Callable[[], int]:
        return lambda: int(clock() * 1e9)

    def wall_ns() -> int:
        logged = step_values()
        return int(wall() * 1e9) if logged is None else logged.time_ns()

    def by_id(clock: int) -> float:
        return wall() if clock == time.CLOCK_REALTIME else loop.time()

    return [
        (time.time, wall),
        (time.time_ns, wall_ns),
        (time.monotonic, loop.time),
        (time.monotonic_ns, in_ns(loop.time)),
        (time.perf_counter, loop.time),
        (time.perf_counter_ns, in_ns(loop.time)),
        (time.thread_time, cpu_time),
        (time.thread_time_ns, in_ns(cpu_time)),
        (time.process_time, cpu_time),
        (time.process_time_ns, in_ns(cpu_time)),
        (time.clock_gettime, by_id),
        (time.clock_gettime_ns, lambda clock: int(by_id(clock) * 1e9)),
        *zip((datetime.datetime, datetime.date), datetime_classes(wall), strict=True),
    ]


def _seed_generators(rng: random.Random) -> None:
    """Seeds all generators that the program does not seed itself."""
    seed = random.Random.seed

    def seeded(self: random.Random, a: Any = None, version: int = 2) -> None:
        if a is None:
            logged = step_values()
            a = rng.getrandbits(64) if logged is None else logged.seed_for_new_generator()
        seed(self, a, version)

    random.Random.seed = seeded  # type: ignore[method-assign]
    random.seed(rng.getrandbits(64))


def _randomness(rng: random.Random) -> list[tuple[Any, Any]]:
    """Returns pairs of a source of randomness and its replacement, which draws from the seed."""

    def urandom(size: int) -> bytes:
        logged = step_values()
        return rng.randbytes(size) if logged is None else logged.urandom(size)

    def uuid1(*arguments: Any, **options: Any) -> uuid.UUID:
        logged = step_values()
        if logged is None:
            return uuid.UUID(int=rng.getrandbits(128), version=1)
        return logged.timed_uuid(timed_uuids.uuid1, *arguments, **options)

    # SystemRandom, and so `secrets`, looks up this name at each call.
    pairs = [
        (os.urandom, urandom),
        (uuid.uuid1, uuid1),
    ]
    with suppress(ImportError):
        import bcrypt  # draws salts by itself

        def gensalt(rounds: int = 12, prefix: bytes = b"2b") -> bytes:
            return b"$%s$%02d$%021d." % (prefix, rounds, rng.randrange(10**21))

        pairs.append((bcrypt.gensalt, gensalt))
    return pairs


def _refusals() -> list[tuple[Any, Any]]:
    """Returns pairs of a function that cannot be simulated and a replacement that raises NotSimulated."""
    refused: list[tuple[Any, Any]] = [
        (time.sleep, _refusal("time.sleep")),
        (os.fork, _refusal("fork")),
        (asyncio.new_event_loop, _refusal("threads")),
    ]
    grpc = sys.modules.get("grpc")
    if grpc is not None:
        for api in (grpc, grpc.aio):
            refused += [(each, _refusal("grpcio")) for each in (api.insecure_channel, api.secure_channel)]
    return refused


def _refusal(what: str) -> Callable[..., NoReturn]:
    def refuse(*_: Any, **__: Any) -> NoReturn:
        raise NotSimulated(REFUSED[what])

    return refuse
