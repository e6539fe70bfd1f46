"""Keeps what an undo needs: a dump of a declared state, and the steps that have run since.

A step that succeeds pays only for one tuple, and for its share of an occasional dump. Each member dumps at its own
moments. That changes no result, because a declared state loads exactly.
"""

import threading
from collections.abc import Callable, Sized
from contextlib import closing, suppress
from functools import partial
from typing import Any, TypeAlias

from paxos_rsm.machines.slices import Slices, SnapshotAbandoned
from paxos_rsm.services.machine.local_state import LocalState
from paxos_rsm.services.machine.service import UsersService
from paxos_rsm.services.machine.sources import StepInputs
from paxos_rsm.services.state.declared.built_in import MUTABLE_CONTAINERS
from paxos_rsm.services.state.declared.declaration import StateDeclaration
from paxos_rsm.services.state.declared.dumps import dump_state
from paxos_rsm.util.running import run_as

STEP_BYTES = 400
"""Bytes of Python's objects for one step, without its request."""
BYTES_PER_S = 10 << 20
"""A slow step counts as this many bytes for each of its seconds, because an undo spends that time again."""
CPU_CLOCK_STEPS = 16
"""Steps between two readings of the CPU time, each of which is a system call."""
STEPS_BYTES_MIN = 2 << 20
"""Bytes of steps that cause no new dump, however small the state is."""
STEPS_PER_DUMP = 4
"""Beyond that, the steps may take this many times the size of the dump. Repeating them then costs about two loads."""
OVERDUE_BYTES = 64 << 20
"""Further bytes of steps after which a member stops waiting for its child, which a busy host may starve."""
SMALL_DUMP_BYTES = 64 << 10
SMALL_STATE_ITEMS = 1000
"""A state with a smaller dump, and with fewer items in its attributes, is dumped faster than a child is started."""

Step: TypeAlias = tuple[Callable[..., Any], tuple[Any, ...], StepInputs, int, int, int]
"""The function, its arguments, its inputs, the ``cluster_version``, the format, and the hash of its result.

Every command makes one, so it is a plain tuple. It holds no object of the state, because a load replaces those.
"""


class UndoLog:
    """Invariant: unless ``dump`` is None, loading it and repeating ``steps`` gives the state after the latest step.

    Before a step, ``dump`` is None only if the state could not be saved before any earlier step either. So all
    members can undo the same steps, whenever each has started.
    """

    def __init__(self, declaration: StateDeclaration, local: LocalState) -> None:
        self.declaration = declaration
        self._local = local
        self.dump: bytes | None = None
        self.steps: list[Step] = []
        self.eager_bytes: float = 0
        """A simulator sets it. A dump up to this size is renewed before each step, so that no step is repeated."""
        self._steps_bytes = 0
        self._free_bytes = 0
        """Bytes of further steps after which the next dump is due."""
        self._child: _ChildDump | None = None
        self._cpu_s = 0.0
        """The thread's CPU time at its latest reading."""

    def begin_with(self, dump: bytes | None) -> None:
        """Call this when the state has changed without a step. With None, the next step dumps it afresh.

        ``dump`` must give the present state without a conversion.
        """
        self.dump = dump
        self.steps = []
        self._steps_bytes = 0
        self._free_bytes = self._limit_bytes()
        self._child = None

    def add(self, step: Step, request_bytes: int, took_s: float) -> None:
        self.steps.append(step)
        size_bytes = STEP_BYTES + request_bytes
        if took_s * BYTES_PER_S > size_bytes or not len(self.steps) % CPU_CLOCK_STEPS:
            # A busy host may have paused the step. A dump for that would only make the host busier.
            earlier_s, self._cpu_s = self._cpu_s, self._local.cpu_clock()
            size_bytes = max(size_bytes, round(min(took_s, self._cpu_s - earlier_s) * BYTES_PER_S))
        self._steps_bytes += size_bytes
        self._free_bytes -= size_bytes

    def note_repeated(self) -> None:
        """Counts the steps again, so that a series of undos soon gets a newer dump."""
        if self._child is None:
            self._free_bytes -= self._steps_bytes

    def prepare(self, machine: UsersService) -> None:
        """Call this before any code that may need an undo. It limits the memory, and the time of an undo."""
        if self._child is not None and self._child.has_ended:
            self._take_over(self._child)
        if self.dump is None:  # a child could fail on this member alone
            self.dump_here(machine)
        elif self._free_bytes <= 0:
            self._renew(machine)
        elif len(self.dump) <= self.eager_bytes:
            self.dump_here(machine)

    def _limit_bytes(self) -> int:
        return STEPS_BYTES_MIN + STEPS_PER_DUMP * len(self.dump or b"")

    def _renew(self, machine: UsersService) -> None:
        is_child_overdue = self._child is not None
        if is_child_overdue or self._is_small(machine):
            self.dump_here(machine)
            return
        slices = self._local.dumper.start(partial(self._dump_of, machine))
        if slices is None:
            self.dump_here(machine)
            return
        self._child = _ChildDump(slices, len(self.steps), self._steps_bytes)
        self._free_bytes = self._limit_bytes() + OVERDUE_BYTES

    def _is_small(self, machine: UsersService) -> bool:
        """The latest dump alone would miss a state that has grown since."""
        values = self.declaration.state_of(machine).values()
        containers: list[Sized] = [each for each in values if type(each) in MUTABLE_CONTAINERS]
        return len(self.dump or b"") < SMALL_DUMP_BYTES and sum(map(len, containers)) < SMALL_STATE_ITEMS

    def _dump_of(self, machine: UsersService) -> bytes:
        return run_as((machine, None), dump_state, self.declaration, machine)

    def try_dump(self, machine: UsersService) -> bytes | None:
        """Returns the present state's dump, or None if that cannot be saved."""
        try:
            return self._dump_of(machine)
        except TypeError:
            return None

    def dump_here(self, machine: UsersService) -> None:
        try:
            self.begin_with(self._dump_of(machine))
        except TypeError:  # the state cannot be saved now, so the earlier dump and its steps stay
            self._child = None
            self._free_bytes = self._limit_bytes()

    def _take_over(self, child: "_ChildDump") -> None:
        """Replaces the dump, and drops the steps that the new one covers. If the child has failed, all stay."""
        self._child = None
        if child.dump is None:
            self._free_bytes = self._limit_bytes()
            return
        self.dump = child.dump
        del self.steps[: child.steps]
        self._steps_bytes -= child.steps_bytes
        self._free_bytes = self._limit_bytes() - self._steps_bytes


class _ChildDump:
    """A dump that a child makes. A thread waits for it, so that the child is reaped even if no further step runs."""

    def __init__(self, slices: Slices, steps: int, steps_bytes: int) -> None:
        self.steps = steps
        """The number of steps that it covers."""
        self.steps_bytes = steps_bytes
        self.has_ended = False
        self.dump: bytes | None = None
        """Stays None if the child fails, or the state cannot be saved."""
        try:
            threading.Thread(target=self._read, args=(slices,), name="undo-dump", daemon=True).start()
        except RuntimeError:  # there is no free thread
            slices.close()
            self.has_ended = True

    def _read(self, slices: Slices) -> None:
        with closing(slices), suppress(SnapshotAbandoned, TypeError):
            self.dump = b"".join(slices)
        self.has_ended = True
