"""The optional interfaces of a state machine. Import these names from ``base``.

A machine opts in by having the methods of an interface. It does not need to inherit from it.

- :class:`BatchStateMachine` applies a whole frame in one call, and encodes only the results that a client waits for.
- :class:`CheckedStateMachine` cheaply hashes its latest changes, so that the servers find one whose state is wrong.
- :class:`TimedStateMachine` sets deadlines, such as leases and timeouts.
- :class:`VersionedStateMachine` also gets the time of day, and learns when all servers have its new code.
- :class:`ClockStateMachine` lets queries read the time of day, too.
- :class:`ObservableStateMachine` tells the server when to repeat the queries that wait for an answer.
- :class:`DividedStateMachine` lets many of them wait for different things.

The last two exist for the machines of this package:

- :class:`GuardedStateMachine` lets the store check the user of each command.
- :class:`FormedStateMachine` lets a replicated object compare its code with that of the other members.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any, NamedTuple, Protocol, runtime_checkable

from paxos_rsm.machines.required import Position, StateMachine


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


CLOCK = -1
"""The timer whose timeouts carry the wall-clock time in ``armed``; see :class:`VersionedStateMachine`."""
VERSION = -2
"""The timer whose timeouts carry the lowest version among all members in ``armed``."""


@runtime_checkable
class VersionedStateMachine(TimedStateMachine, Protocol):
    """A state machine whose code changes between releases, or that needs the time of day.

    A server writes timeouts for the following timers to the log ahead of its commands:

    - CLOCK: ``armed`` is the server's time in milliseconds since 1970. Clocks differ, so keep the highest one.
    - Each timer in :attr:`versions`: ``armed`` is the lowest version of all members, or 0 while any member
      is disconnected. After version n, all members can execute what version n has introduced.
    """

    versions: Mapping[int, int]
    """The version of this code, starting at 1, keyed by the timer that reports it: ``{VERSION: 2}``.

    The code must execute commands of earlier versions as before.
    """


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
    """A state machine that reports its changes, to make waiting cheaper: ``client.query(request, wait_s=10)``.

    While the answer is empty, the server repeats the query after each change, until the wait times out. Without this
    interface, every applied slot counts as a change.
    """

    def has_changed(self) -> bool:
        """Whether the answers to queries may have changed since the last call. True after ``restore``."""


@runtime_checkable
class DividedStateMachine(ObservableStateMachine, Protocol):
    """A state machine divided into parts. A waiting query is repeated only when its part changes."""

    def part_of(self, request: bytes) -> object:
        """Returns a value for the state of the part that a query reads. The value differs after each change."""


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
    """A state machine that checks what the user of a command may do.

    Users exist only in the key-value store. A server without a store never calls ``apply_as``, so this interface
    cannot protect a state machine that you write.
    """

    def apply_as(self, caller: Caller, commands: Sequence[bytes], at: Position) -> list[Any]:
        """Like ``apply_batch``, for commands that have a caller. Only the server itself sends commands without one."""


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
    """A hash of the form of this code, keyed by the timer that reports it. Never 0."""

    def announcements(
        self, versions: Mapping[int, int], others: Callable[[], Mapping[int, Collection[int | None]]]
    ) -> Sequence[Timeout]:
        """Returns the timeouts to log ahead of a server's commands: a version, or a new form if all members have it.

        ``versions`` holds the lowest versions among all members. ``others`` returns the form hashes of the other
        members. A member without forms reports 0, and None means that a member is disconnected.
        """
