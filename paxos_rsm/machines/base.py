"""The interface of a replicated state machine.

A class with the methods of :class:`StateMachine` gets replication, exactly-once commands and linearizable reads. Every
server applies the same commands in the same order. So ``apply`` must be deterministic: it must not use a clock, random
numbers, the iteration order of sets, or anything else from outside the state. It *answers* bad input and leaves the
state as it is. An exception would happen on every server, and stops the server.

:class:`SimpleMachine` suits most machines. ``examples/counter.py`` is a whole one in twenty lines. Optional interfaces:

- :class:`BatchStateMachine` applies a whole frame in one call, and encodes only the results that a client waits for.
- :class:`GuardedStateMachine` is told the user of each command, and may refuse it.
- :class:`CheckedStateMachine` cheaply hashes its latest changes, so that the servers find one whose state is wrong.
- :class:`TimedStateMachine` sets deadlines, such as leases and timeouts.
- :class:`VersionedStateMachine` gets the time of day, and learns when all servers have its new code.
- :class:`FormedStateMachine` compares its code with that of the other members.
- :class:`ClockStateMachine` lets queries read the time of day, too.
- :class:`ObservableStateMachine` lets queries wait for an answer.
- :class:`DividedStateMachine` lets many of them wait for different things.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from hashlib import blake2b
from typing import Any, NamedTuple, Protocol, runtime_checkable

from paxos_rsm.machines.slices import cut

__all__ = [
    "CLOCK",
    "VERSION",
    "BatchStateMachine",
    "Caller",
    "CheckedStateMachine",
    "ClockStateMachine",
    "DividedStateMachine",
    "FormedStateMachine",
    "GuardedStateMachine",
    "NewForm",
    "ObservableStateMachine",
    "OneShot",
    "Position",
    "SimpleMachine",
    "StateMachine",
    "TimedStateMachine",
    "Timeout",
    "Timer",
    "VersionedStateMachine",
]


@dataclass(frozen=True, slots=True, order=True)
class Position:
    """The position of a command in the log: its slot, and its index among the commands of that slot, from 0.

    The index also counts duplicates, which are not executed. So it does not depend on the state.
    """

    slot: int
    index: int


@runtime_checkable
class StateMachine(Protocol):
    """An object that the log replicates."""

    def apply(self, command: bytes, at: Position) -> bytes:
        """Executes one command, deterministically, and returns its result."""

    def query(self, request: bytes) -> bytes:
        """Answers a query without changing the state."""

    def snapshot(self) -> Iterable[bytes]:
        """Returns the whole state as slices that later commands do not modify.

        The state must be captured during this call, not when the first slice is requested. If this method is a
        generator, the server therefore runs it to completion immediately.

        An empty slice is not part of the state. It lets the server do other work before a slice that is slow to
        produce. If the iterator has a ``close`` method, the server calls it at the end.
        """

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replaces the state with one from :meth:`snapshot`, delivered in the same slices.

        It must read all of ``chunks``. If it raises an exception, the server stops.
        """

    def digest(self) -> bytes:
        """Returns a short hash of the state. Equal states have equal digests."""


@runtime_checkable
class BatchStateMachine(StateMachine, Protocol):
    """A state machine that applies the commands of a frame in one call and encodes results later."""

    def apply_batch(self, commands: Sequence[bytes], at: Position) -> list[Any]:
        """Executes ``commands`` in order, at consecutive positions starting from ``at``.

        Returns a new list with one immutable result per command. A result is either the final bytes or a value to pass
        to :meth:`encode_result`.
        """

    def encode_result(self, result: Any) -> bytes:
        """Returns the bytes that :meth:`StateMachine.apply` would have returned, for a result that is not bytes."""


class Caller(NamedTuple):
    """The user for whom commands are executed. A server sets it, never a client."""

    user: str
    """Empty if the client did not identify itself."""
    revision: int
    """The auth revision at which a server authenticated the user, or 0 for an unknown user."""
    is_relayed: bool = False
    """Whether the commands arrive through a server's own session, which carries commands from many users."""

    @property
    def is_server(self) -> bool:
        """Whether the server itself issued the commands."""
        return self.is_relayed and not self.user and self.revision > 0


@runtime_checkable
class GuardedStateMachine(BatchStateMachine, Protocol):
    """A state machine that checks what the user of a command may do."""

    def apply_as(self, caller: Caller, commands: Sequence[bytes], at: Position) -> list[Any]:
        """Like ``apply_batch``, for commands that have a caller. Only the server itself sends commands without one."""


@runtime_checkable
class CheckedStateMachine(StateMachine, Protocol):
    """A state machine whose changes the servers compare continuously."""

    def running_digest(self) -> bytes:
        """Returns a hash of the changes to the state since the last call. Equal logs must give equal hashes.

        It is called at the same slots on every server, and must be fast. Changes that have not been hashed yet belong
        in the snapshot, but not in :meth:`StateMachine.digest`.
        """


class Timer(NamedTuple):
    """A deadline that a machine has set, such as the end of a lease.

    A new leader restarts the timer with its full duration, because the previous leader may have renewed it in memory
    only.
    """

    timer: int
    """The machine's own ID for the timer, a signed 64-bit integer."""
    armed: int
    """A unique number for this arming of the timer, which lets the machine recognise a stale timeout."""
    duration_ms: int


class OneShot(NamedTuple):
    """A timer that is never renewed, so a leader change does not delay it."""

    timer: int
    armed: int
    due_ms: int
    """Wall-clock expiry time in milliseconds since 1970. A later CLOCK value is logged before the timeout."""
    duration_ms: int | None = None
    """If set, the timer expires after this duration, counted from when the server armed it or last restarted."""


class Timeout(NamedTuple):
    """The log entry for a timer that has expired."""

    timer: int
    armed: int
    """The arming that expired. The machine ignores the timeout if the timer has been armed again since."""


@runtime_checkable
class TimedStateMachine(StateMachine, Protocol):
    """A state machine with timers. The leader tracks them, and each timeout is executed in log order.

    A timeout never fires early. Each leader change delays a :class:`Timer` by at most its duration, or by a second if
    that is longer. Only a :class:`VersionedStateMachine` can set a :class:`OneShot`.
    """

    def take_timers(self) -> Sequence[Timer | OneShot]:
        """Returns the timers armed since the last call, in order, or all timers after ``restore``.

        This list is not part of the state.
        """

    def is_armed(self, timer: int) -> bool:
        """Whether there is such a timer and it is running."""

    def time_out(self, timeouts: Sequence[Timeout], at: Position) -> None:
        """Executes timeouts in order, deterministically. Ignores outdated ones (see :class:`Timeout`)."""


# Timeouts also carry the time of day and the version of the code. Their timers are numbers that no machine can set.
#
# An example: the servers A, B and C replicate one object. A new release of its class adds a command with ``since=2``.
# Before its commands, each server logs a *notice*: ``Timeout(CLOCK, its time)``, and then these timeouts:
#
#     the servers                  the timeout                           its effect, on every server
#     ---------------------------  ------------------------------------  ----------------------------------------------
#     start with the old class     NewForm(VERSION, FORMED + 1, form 1)  the old class counts: its form is in the log
#     all run it                   Timeout(VERSION, 1)                   none
#     A stops                      Timeout(VERSION, NO_VERSION)          none
#     A runs the new class         Timeout(VERSION, 1), also from A      none, so A refuses the new command, too
#     B and C run it, too          NewForm(VERSION, FORMED + 2, form 2)  the new command works; the old class would stop
#     all have executed that       Timeout(VERSION, 2)                   none
#
# The form alone decides what an object executes, so the same happens without ``since``, with version 1 throughout.
# Without forms, the new command would work from the first ``Timeout(VERSION, 2)`` on. A ``BeginStrict(VERSION,
# STRICT)`` is added to the notices until it is executed. FORMED and STRICT are in objects/machine/. Beside a store,
# each object has its own timer in the place of VERSION (objects/machine/with_objects.py).

CLOCK = -1
"""The timer whose timeouts carry the wall-clock time in ``armed``; see :class:`VersionedStateMachine`."""
VERSION = -2
"""The timer whose timeouts carry the lowest version among all members in ``armed``."""
NO_VERSION = 0
"""Instead of a version: a member is not connected, or does not have the machine. Versions start at 1."""
NO_FORM = 0
"""Instead of the hash of a form: the member does not have the machine, or its release knows no forms."""

COLLIDING_LEASE = 1 << 64
"""Clients choose the numbers of leases, so a lease may have the negative number of an object's timer. Servers know such
a lease by its number plus COLLIDING_LEASE. The log has only the number."""
ENDS_LEASE, ENDS_OBJECT_TIMER = 1 << 63, 1 << 62
"""Bits in the arming of a timeout that say which of the two it ends. Without them, it is for both."""


@runtime_checkable
class VersionedStateMachine(TimedStateMachine, Protocol):
    """A state machine whose code changes between releases, or that needs the time of day.

    A server writes timeouts for the following timers to the log ahead of its commands:

    - CLOCK: ``armed`` is the server's time in milliseconds since 1970. Clocks differ, so keep the highest one.
    - Each timer in :attr:`versions`: ``armed`` is the lowest version of all members, or NO_VERSION (0) while any member
      is disconnected. After version n, all members can execute what version n has introduced.
    """

    versions: Mapping[int, int]
    """The version of this code, starting at 1, keyed by the timer that reports it: ``{VERSION: 2}``.

    The code must execute commands of earlier versions as before.
    """


class NewForm(Timeout):
    """A timeout of a timer in ``versions``, at which all members switch to a new form of their code."""

    form: bytes
    """Everything that a member must know to execute the new form."""
    split: Callable[[int], list[bytes]] | None
    """Cuts ``form`` into parts of a given size, of which the last one stands for it. None: it must be logged whole."""

    def __new__(
        cls, timer: int, armed: int, form: bytes, split: Callable[[int], list[bytes]] | None = None
    ) -> "NewForm":
        timeout = super().__new__(cls, timer, armed)
        timeout.form, timeout.split = form, split
        return timeout


@runtime_checkable
class FormedStateMachine(VersionedStateMachine, Protocol):
    """A VersionedStateMachine that compares its code with that of the other members."""

    forms: Mapping[int, int]
    """A hash of the form of this code, keyed by the timer that reports it. Never NO_FORM."""

    def announcements(
        self, versions: Mapping[int, int], others: Callable[[], Mapping[int, Collection[int | None]]]
    ) -> Sequence[Timeout]:
        """Returns the timeouts to log ahead of a server's commands: a version, or a new form if all members have it.

        ``versions`` holds the lowest versions among all members. ``others`` returns the form hashes of the other
        members. A member without forms reports NO_FORM (0), and None means that a member is disconnected.
        """


class BeginStrict(Timeout):
    """A timeout of a timer in ``versions``, from which on the strict rules hold for the commands of an object."""


@runtime_checkable
class StrictStateMachine(Protocol):
    """A machine of replicated objects. Earlier releases do not know their strict rules (``object_machine.py``)."""

    def strict_notices(self) -> Sequence[BeginStrict]:
        """Returns the timeouts that begin the strict rules, to log once all members know them. Empty afterwards."""


@runtime_checkable
class ClockStateMachine(VersionedStateMachine, Protocol):
    """A VersionedStateMachine whose queries read the time that came with CLOCK.

    If that time is stale, the server writes its current time to the log and repeats the query.
    """

    @property
    def time_ms(self) -> int:
        """The highest CLOCK so far."""

    def has_read_time(self) -> bool:
        """Whether a query has read the time since the last call."""


@runtime_checkable
class ObservableStateMachine(StateMachine, Protocol):
    """A state machine whose queries can wait: ``client.query(request, wait_s=10)``.

    While the answer is empty, the server repeats the query after each change, until the wait times out.
    """

    def has_changed(self) -> bool:
        """Whether the answers to queries may have changed since the last call. True after ``restore``."""


@runtime_checkable
class DividedStateMachine(ObservableStateMachine, Protocol):
    """A state machine divided into parts. A waiting query is repeated only when its part changes."""

    def part_of(self, request: bytes) -> object:
        """Returns a value for the state of the part that a query reads. The value differs after each change."""


class SimpleMachine(ABC):
    """A state machine whose whole state fits into one bytes value.

    ``dump`` runs for every snapshot and digest, and blocks the server. For more than a few megabytes, use
    :class:`StateMachine`.
    """

    @abstractmethod
    def apply(self, command: bytes, at: Position) -> bytes:
        """Executes one command, deterministically, and returns its result."""

    @abstractmethod
    def query(self, request: bytes) -> bytes:
        """Answers a query without changing the state."""

    @abstractmethod
    def dump(self) -> bytes:
        """Returns the whole state. Equal states must give equal bytes, so sort anything without an order."""

    @abstractmethod
    def load(self, state: bytes) -> None:
        """Replaces the state with one from :meth:`dump`."""

    def snapshot(self) -> Iterator[bytes]:
        """Returns the result of :meth:`dump` in slices."""
        return cut([self.dump()])

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Joins the slices and passes them to :meth:`load`."""
        self.load(b"".join(chunks))

    def digest(self) -> bytes:
        """Returns a 16-byte hash of :meth:`dump`."""
        return blake2b(self.dump(), digest_size=16).digest()
