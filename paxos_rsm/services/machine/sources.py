"""Gives each step of a service the same time and the same random values on every member (terms from format 3 on).

In a step, Python's wall clocks stand still at the logged time, and ``os.urandom`` and the functions of ``random``
derive their values from the seed. That covers all that is built on them, such as ``uuid.uuid4`` and ``secrets``. Format
4 adds the time-ordered UUIDs. Other code gets real values. This takes three tricks:

1. time-machine redirects the clocks. Only compiled code reaches the function in ``default_factory=datetime.now``.
2. Stand-ins replace the functions that draw, in all loaded modules, because of ``from random import choice``.
3. The module names on the stack tell whether an import or a log record asks. Members differ in those.

The first stand-ins are in place before the user's modules are imported, which may keep one in a default. They act from
format 4 on, because release 0.13.0 gave such a default real values. Creating a service adds all the rest.

Invariant: what one step reads or draws changes nothing for a later one.
"""

import datetime
import operator
import os
import pkgutil
import random
import sys
import time
import uuid
from collections.abc import Callable, Iterator
from functools import cache, partial, update_wrapper
from hashlib import shake_256
from types import BuiltinFunctionType, FrameType, FunctionType, MethodType, ModuleType
from typing import Any, TypeAlias, TypeVar

from paxos_rsm.machines.seeds import SEED_BYTES
from paxos_rsm.machines.upgrade import FORMAT, THIRD_FORMAT
from paxos_rsm.services.machine import timed_uuids
from paxos_rsm.util.contexts import run_isolated
from paxos_rsm.util.running import RUNNING

T = TypeVar("T")

StepInputs: TypeAlias = tuple[int, bytes, int]
"""All that a step gets from the log besides its call: the machine's ``time_ms``, the seed, and its own ``time_us``."""

STANDSTILL_S = 10
"""Seconds that a step waits before its clock moves. Otherwise a loop that waits for it would block at every start."""
READING_NS = 10_000
"""From format 4 on, a step has waited for its sleeps, and this long for each reading. Real time differs by member."""
TIMED_UUIDS = ("uuid1", "uuid6", "uuid7")
REAL_BELOW = ("importlib.", "logging.", "loguru._handler.", "opentelemetry.sdk.", "structlog.")
"""The modules below which all code gets real values, even the user's: a module's body, or a filter of log records."""
OBSERVERS = ("loguru.", "opentelemetry.", "prometheus_client.", "sentry_sdk.")
"""The packages that get real values themselves. The user's code below them does not, because they have decorators."""
GLOBAL_GENERATOR: random.Random = random.getstate.__self__  # type: ignore[attr-defined]


class LoggedSources:
    """The part of a service's replicated state from which its steps get their times and their random values."""

    def __init__(self) -> None:
        self.seed = b""
        """The secret of the latest notice that had one. Empty before format 3."""
        self.last_us = 0
        """The time of the latest step, in microseconds since 1970. No two steps get the same one."""

    def next_step(self, time_ms: int) -> StepInputs:
        """Uses up a microsecond, and returns the inputs for :func:`run_step`."""
        time_us = 1000 * time_ms
        if time_us <= self.last_us:
            time_us = self.last_us + 1
        self.last_us = time_us
        return time_ms, self.seed, time_us

    def run_conversion(self, time_ms: int, terms_format: int, conversion: Callable[[], T]) -> T:
        """Runs a migration, under the format of the state that it converts. It leaves no trace here.

        It may run twice or be discarded. Its clock never moves, because a large state takes long. A state from before
        format 3 has no seed. Its values are then really random, so the members refuse a migration that stores one.
        """
        seed = self.seed or os.urandom(SEED_BYTES)
        time_us = max(self.last_us + 1, 1000 * time_ms)
        values = StepValues(seed + b" migrate", time_us, standstill_s=float("inf"))
        outer_format, RUNNING.format = RUNNING.format, terms_format
        try:
            return run_step(values, conversion)
        finally:
            RUNNING.format = outer_format


def run_step(inputs: "StepInputs | StepValues", function: Callable[..., T], *arguments: Any) -> T:
    """Calls the function with logged clocks and random values. The same inputs give the same values again.

    Most steps ask for none, so their StepValues are only made at the first request.
    """
    running = RUNNING
    outer = running.step
    running.step = inputs
    try:
        return run_isolated(function, *arguments)
    finally:
        step = running.step
        running.step = outer
        if type(step) is StepValues:
            step.close()


class StepValues:
    """The time and the random values of one step. They are a permanent format."""

    def __init__(self, seed: bytes, time_us: int, standstill_s: float = STANDSTILL_S) -> None:
        self._seed = seed
        self._time_us = time_us
        self._standstill_s = standstill_s
        self._first_read_at: float | None = None
        self._waited_ns = 0
        self._draws = 0
        self._timed_uuids = 0
        self._new_generators = 0
        self._own_generator: random.Random | None = None
        self._seeded_generator: random.Random | None = None
        """Replaces the step's own generator after ``random.seed(x)``."""
        self._global_state: tuple[Any, ...] | None = None
        """While the step uses the global generator: the state that this had before."""

    def time_ns(self) -> int:
        if RUNNING.format > THIRD_FORMAT:
            waited_s = self._waited_ns / 1e9
            self._waited_ns += READING_NS
        else:
            now = time.perf_counter()
            if self._first_read_at is None:
                self._first_read_at = now
            waited_s = now - self._first_read_at
        return 1000 * self._time_us + int(1e9 * max(0, waited_s - self._standstill_s))

    def note_sleep(self, seconds: float) -> None:
        self._waited_ns += round(1e9 * float(seconds))

    def timed_uuid(self, make: Callable[..., uuid.UUID], /, *arguments: Any, **options: Any) -> uuid.UUID:
        """``make`` is a function of ``timed_uuids.py``. It shifts no other draw."""
        earlier = self._timed_uuids
        self._timed_uuids += 1
        drawn = int.from_bytes(self._derive(b"UUID %d" % self._timed_uuids, 8))
        return make(self._time_us, earlier, drawn, *arguments, **options)

    def urandom(self, size: int, /) -> bytes:
        if operator.index(size) < 0:
            raise ValueError("negative argument not allowed")
        self._draws += 1
        return self._derive(b"%d" % self._draws, size)

    def seed_for_new_generator(self) -> int:
        """Seeds a ``Random()``. A library may create one only at its first use, so this shifts no other draw."""
        self._new_generators += 1
        return int.from_bytes(self._derive(b"Random %d" % self._new_generators, 32))

    def call_random(self, name: str, *arguments: Any, **options: Any) -> Any:
        """Runs the function of ``random`` that has this name. After ``seed``, it gives the values that Python would."""
        if name in ("seed", "setstate"):
            if all(each is None for each in (*arguments[:1], options.get("a"), options.get("state"))):
                self.close()
                return None
            if self._seeded_generator is None:
                self._seeded_generator = self._generator_to_seed()
        return getattr(self._generator(), name)(*arguments, **options)

    def _generator_to_seed(self) -> random.Random:
        """Format 3 takes the global one, from which a task's thread may draw at the same time."""
        if RUNNING.format > THIRD_FORMAT:
            return random.Random(0)
        self._global_state = GLOBAL_GENERATOR.getstate()
        return GLOBAL_GENERATOR

    def close(self) -> None:
        """Ends the effect of ``seed``, or later queries could draw the same values on all members."""
        self._seeded_generator = None
        if self._global_state is not None:
            GLOBAL_GENERATOR.setstate(self._global_state)
            self._global_state = None

    def _generator(self) -> random.Random:
        if self._seeded_generator is not None:
            return self._seeded_generator
        if self._own_generator is None:
            self._own_generator = random.Random(int.from_bytes(self._derive(b"0", 32)))
        return self._own_generator

    def _derive(self, label: bytes, size: int) -> bytes:
        return shake_256(b"%s %d %s" % (self._seed, self._time_us, label)).digest(size)


# ---- who asks ------------------------------------------------------------------------------------------------


def step_values() -> StepValues | None:
    """Returns the values for the code that calls this through a clock or a stand-in. None: it gets real ones."""
    step = RUNNING.step
    if step is None or _wants_real_values(sys._getframe(1)):  # noqa: SLF001
        return None
    if isinstance(step, tuple):
        _, seed, time_us = step
        step = RUNNING.step = StepValues(seed, time_us)
    return step  # type: ignore[return-value]


def _wants_real_values(frame: FrameType | None) -> bool:
    """Looks at the modules from ``frame`` up to the step. The innermost one that is neither Python's nor ours asks."""
    is_asker_known = False
    while frame is not None and frame.f_code is not run_step.__code__:
        is_real_below, is_observer, only_passes_on = _role_of(str(frame.f_globals.get("__name__")))
        if is_real_below:
            return True
        if not is_asker_known and not only_passes_on:
            if is_observer:
                return True
            is_asker_known = True
        frame = frame.f_back
    return False


@cache
def _role_of(module: str) -> tuple[bool, bool, bool]:
    package = module.partition(".")[0]
    only_passes_on = package in sys.stdlib_module_names or package == "paxos_rsm"
    return f"{module}.".startswith(REAL_BELOW), f"{module}.".startswith(OBSERVERS), only_passes_on


# ---- the redirection -----------------------------------------------------------------------------------------


class _Redirection:
    """What this process has redirected. A test's mock is never replaced, so some functions may have to wait."""

    def __init__(self) -> None:
        self._has_begun = False
        self._has_functions = False
        self._time_machine: ModuleType | None = None
        """The module that redirects the clocks, once it does."""

    @property
    def has_clocks(self) -> bool:
        """time-machine looks itself up in ``sys.modules``, from which a test's ``patch.dict`` may have removed it."""
        return self._time_machine is not None and self._time_machine is sys.modules.get("time_machine")

    def begin_early(self) -> None:
        if not self._has_begun:
            _replace_functions(since=FORMAT)

    def extend(self) -> None:
        if not self._has_begun:
            self._has_begun = True
            _redirect_new_generators()
            _suspend_steps_in_forks()
        if not self.has_clocks:
            self._time_machine = _redirect_clocks()
        if not self._has_functions:
            self._has_functions = _replace_functions(since=0)


_REDIRECTION = _Redirection()


def redirect_early() -> None:
    """Call this before the import of a service, whose modules may keep a function in a default or a partial."""
    _REDIRECTION.begin_early()


def redirect_sources() -> None:
    """Lets steps get logged values in this process. Once that has succeeded, it does nothing."""
    _REDIRECTION.extend()


def _redirect_clocks() -> ModuleType | None:
    """Returns time-machine, or None while a test mocks the clock."""
    if "time_machine" not in sys.modules and not _are_clocks_built_in():
        return None  # its import would take a mock for a compiled function, and crash later
    time_machine = _import_time_machine()
    if time_machine.escape_hatch.is_travelling():
        return None  # the end of the test's travel would end ours
    try:
        traveller = time_machine.travel(0).start()
    except RuntimeError:
        return None  # freezegun is active
    traveller.time_ns = partial(_time_ns, time_machine.escape_hatch.time.time_ns)
    return time_machine  # type: ignore[no-any-return]


def _are_clocks_built_in() -> bool:
    names = "time", "time_ns", "gmtime", "localtime", "strftime", "clock_gettime", "clock_gettime_ns"
    clocks = [getattr(time, name) for name in names if hasattr(time, name)]
    clocks += datetime.datetime.now, datetime.datetime.utcnow, datetime.date.today
    return all(type(each) is BuiltinFunctionType for each in clocks)


def _import_time_machine() -> Any:
    """It would import pytest, which is slow, and from which some libraries conclude that they run in a test."""
    hides_pytest = "pytest" not in sys.modules
    if hides_pytest:
        sys.modules["pytest"] = None  # type: ignore[assignment]
    try:
        import time_machine
    finally:
        if hides_pytest:
            del sys.modules["pytest"]
    return time_machine


def _time_ns(real: Callable[[], int]) -> int:
    values = step_values()
    return real() if values is None else values.time_ns()


class _StandIn:
    """Replaces a function. Like the original, and unlike a ``def``, it does not become a method in a class."""

    def __init__(self, path: str, real: Callable[..., Any], in_step: Callable[..., Any], since: int) -> None:
        """``in_step`` gets the StepValues before the arguments, under terms of the format ``since`` and later."""
        self._path = path
        self.real = real
        self._in_step = in_step
        self.since = since
        update_wrapper(self, real)

    def __call__(self, *arguments: Any, **options: Any) -> Any:
        values = step_values() if RUNNING.format >= self.since else None
        if values is None:
            return self.real(*arguments, **options)
        return self._in_step(values, *arguments, **options)

    def __getattr__(self, name: str) -> Any:
        """Libraries find the global generator as ``random.random.__self__``."""
        return getattr(self.real, name)

    def __deepcopy__(self, _memo: object) -> "_StandIn":
        return self

    def __reduce__(self) -> tuple[Any, ...]:
        return pkgutil.resolve_name, (self._path,)


def _functions_to_replace() -> Iterator[tuple[ModuleType, str, Callable[..., Any], int]]:
    """Yields the module and the name of each, what a step calls instead, and the first format in which it does."""
    yield os, "urandom", StepValues.urandom, 0
    yield time, "asctime", partial(_with_default, real_function(time.asctime), time.localtime), 0
    yield time, "ctime", partial(_with_default, real_function(time.ctime), time.time), 0
    for name in random.__all__:
        if name.islower():
            yield random, name, partial(_call_random, name), 0
    yield time, "sleep", partial(_sleep, real_function(time.sleep)), FORMAT
    for name in TIMED_UUIDS:
        if hasattr(uuid, name):
            yield uuid, name, partial(_timed_uuid, getattr(timed_uuids, name)), FORMAT


def _replace_functions(since: int) -> bool:
    """Puts stand-ins into all loaded modules, none of which acts before the format ``since``.

    Returns False if a test has mocked one of the functions.
    """
    stand_ins = {}
    is_complete = True
    for module, name, in_step, first_format in _functions_to_replace():
        present = getattr(module, name)
        first_format = max(first_format, since)
        if type(present) is _StandIn and present.since <= first_format:
            continue
        if _is_original(real_function(present), module):
            path = f"{module.__name__}:{name}"
            stand_ins[id(present)] = _StandIn(path, real_function(present), in_step, first_format)
        else:
            is_complete = False
    if stand_ins:
        for module in list(sys.modules.values()):
            if type(module) is ModuleType:  # a look at a lazy module would load it
                names = vars(module)
                found = [(name, id(value)) for name, value in list(names.items()) if id(value) in stand_ins]
                names.update({name: stand_ins[identity] for name, identity in found})
    return is_complete


def real_function(function: Callable[..., Any]) -> Callable[..., Any]:
    return function.real if type(function) is _StandIn else function


def _is_original(function: object, module: ModuleType) -> bool:
    if type(function) is FunctionType:
        return function.__globals__ is vars(module)
    return type(function) is BuiltinFunctionType or getattr(function, "__self__", None) is GLOBAL_GENERATOR


def escapes_steps(function: object) -> bool:
    """Whether a function draws real values in a step, because a module has kept it before there were stand-ins."""
    if type(function) in (BuiltinFunctionType, MethodType) and function.__self__ is GLOBAL_GENERATOR:  # type: ignore[attr-defined]
        return True
    stand_ins = (os.urandom, *(getattr(uuid, name, None) for name in TIMED_UUIDS))
    return any(type(each) is _StandIn and each.real is function for each in stand_ins)


def _call_random(name: str, values: StepValues, /, *arguments: Any, **options: Any) -> Any:
    return values.call_random(name, *arguments, **options)


def _timed_uuid(
    make: Callable[..., uuid.UUID], values: StepValues, /, *arguments: Any, **options: Any
) -> Any:
    return values.timed_uuid(make, *arguments, **options)


def _sleep(real: Callable[[float], None], values: StepValues, seconds: float, /) -> None:
    real(seconds)
    values.note_sleep(seconds)


def _with_default(
    format_time: Callable[[Any], str], now: Callable[[], Any], _: StepValues, at: Any = None
) -> str:
    """time-machine leaves out the two functions that format the present time by default."""
    return format_time(now() if at is None else at)


def _redirect_new_generators() -> None:
    """``Random()`` reads the system's randomness in compiled code, and not through ``os.urandom``."""
    real = random.Random.seed

    def seed(self: random.Random, a: Any = None, version: int = 2) -> None:
        values = step_values() if a is None else None
        real(self, a if values is None else values.seed_for_new_generator(), version)

    random.Random.seed = update_wrapper(seed, real)  # type: ignore[method-assign]


def _suspend_steps_in_forks() -> None:
    """Otherwise the workers of a pool that a command starts would all draw the same, even in their hooks for forks."""

    def suspend() -> None:
        RUNNING.suspended_step = RUNNING.step
        RUNNING.step = None

    def resume() -> None:
        RUNNING.step = RUNNING.suspended_step

    if hasattr(os, "register_at_fork"):
        os.register_at_fork(before=suspend, after_in_parent=resume)
