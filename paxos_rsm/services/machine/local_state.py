"""What a member keeps about a service without replicating it. No snapshot and no digest contains any of this."""

import logging
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import field
from pathlib import Path
from typing import Any, NamedTuple
from uuid import UUID, uuid4

from paxos_rsm.machines.base import Position
from paxos_rsm.machines.slices import Slices
from paxos_rsm.services.machine.loss_check import LossCheck
from paxos_rsm.services.machine.observer import CallObserver
from paxos_rsm.services.machine.rests import Rests
from paxos_rsm.services.machine.streams import StreamLimits
from paxos_rsm.util.structs import mutable

log = logging.getLogger(__name__)

READ_IN_LOAD = (
    "`load` has read the time or drawn an ID for the dump of an older version. Each member loads another snapshot, so "
    "their states diverge if a new field gets that value. If so, stop the upgrade and roll this member back. Give the "
    "field a constant, or fill it in a command (docs/reference/state-format.md#your-own-dump)"
)


class ExceptionCount(NamedTuple):
    commands: int
    latest_ms: int
    """The logged time of the latest of these commands."""


class ExceptionCounts:
    """Counts the commands that have ended with an uncaught exception since this member started, for monitoring."""

    def __init__(self) -> None:
        self.by_path: dict[str, ExceptionCount] = {}

    def add(self, path: str, time_ms: int) -> None:
        earlier = self.by_path.get(path, ExceptionCount(commands=0, latest_ms=0))
        self.by_path[path] = ExceptionCount(earlier.commands + 1, time_ms)


class DeadlineFrames:
    """Numbers the frames with timeouts at one position, so that each run of ``on_deadline`` gets other IDs.

    The number needs no place in a snapshot, because a snapshot never falls between two frames of one slot.
    """

    def __init__(self) -> None:
        self._latest_position: Position | None = None
        self._earlier_frames = 0

    def count(self, at: Position) -> int:
        """Counts a frame with timeouts, and returns the number of earlier ones at its position."""
        if at == self._latest_position:
            self._earlier_frames += 1
        else:
            self._latest_position = at
            self._earlier_frames = 0
        return self._earlier_frames

    def forget_position(self) -> None:
        """Call this after loading a snapshot, because a cluster that was restored from a backup repeats positions."""
        self._latest_position = None


class LoadWatch:
    """Warns if ``load`` uses the time or an ID to convert the dump of an older version, at most once for each dump.

    Each member loads a snapshot from another moment, so each would get another value.
    """

    def __init__(self) -> None:
        self._should_warn = False

    @contextmanager
    def loading(self, *, is_older_dump: bool) -> Iterator[None]:
        self._should_warn = is_older_dump
        try:
            yield
        finally:
            self._should_warn = False

    def warn_if_loading(self) -> None:
        """Call this whenever the user's code reads the time or draws an ID."""
        if self._should_warn:
            self._should_warn = False
            our_package = f"{Path(__file__).parents[2]}/"
            users_lines = [each for each in traceback.format_stack(limit=10) if our_package not in each]
            log.warning(READ_IN_LOAD, extra={"stack": "".join(users_lines)})

    def uuids(self) -> Iterator[UUID]:
        """Yields the IDs for ``load``. They are random, because it has no position in the log."""
        while True:
            self.warn_if_loading()
            yield uuid4()


class Dumper:
    """Decides where the dump of a snapshot is made. This default leaves it to the member's own process."""

    def start(self, dump: Callable[[], bytes]) -> Slices | None:
        """Starts ``dump`` elsewhere on the present state, and returns its slices. None: the caller must run it."""
        return None


@mutable
class LocalState:
    """The parts of a ServiceMachine that differ between members. Servers and tools get it from ``local_state_of``.

    They are kept apart from the servicer's attributes, which the user's ``dump`` may enumerate.
    """

    stream_limits: StreamLimits = field(default_factory=StreamLimits)
    exceptions: ExceptionCounts = field(default_factory=ExceptionCounts)
    rests: Rests = field(default_factory=Rests)
    deadline_frames: DeadlineFrames = field(default_factory=DeadlineFrames)
    load_watch: LoadWatch = field(default_factory=LoadWatch)
    loss_check: LossCheck = field(default_factory=LossCheck)
    dumper: Dumper = field(default_factory=Dumper)
    observer: CallObserver = field(default_factory=CallObserver)
    on_edit: Callable[[str, str, str, int], None] | None = None
    """Gets the administrator, the path, the error and the slot of each edit, for the audit log."""
    new_workers: Callable[[], Any] | None = None
    """Replaces the threads of a task. Only a simulator sets it."""
    clock: Callable[[], float] = float
    """Times steps and undos, in seconds, and decides no command's result. Outside of a server, it stands still."""
    cpu_clock: Callable[[], float] = float
    """The same for the CPU time of the thread."""
    running_step: tuple[str, int] | None = None
    """The method and the slot of the user's step that is running, if its time is limited."""
    retries_with_new_code: bool = True
    """Whether new terms make the failed scheduled commands due. Only a tool that compares two dumps clears it."""
    limits_undos: bool = True
    """Whether a method is undone at most once in a slot. Only tools clear it.

    After an edit or a skip, their replay could otherwise execute both a command that had to wait and its repetition.
    """
