"""The life cycle of a hold, as a state machine without I/O. ``hold.py`` performs its actions and reports the events.

A hold is one attempt to get a lock, a permit or a leadership. The first line is the usual path::

    NEW --> ENTERING --> WAITING --> HELD --------------------------> LEAVING --> ENDED
              |  ^          |         |                                ^   ^        ^
              v  |          |         +--> LOST -------- release ------+   |        |
            CHECKING        |         |     v                              |        |
               |            |         +--> EVICTING --> EVICTED -- release-|--------+
               +------+-----+                                              |
                      +--> the caller gives up (WITHDRAWING) --------------+
                      +--> RETRYING --> PAUSED --> ENTERING

A free lock skips WAITING. A *try*, which does not wait, goes to CHECKING instead of WAITING, and may then be HELD.

Invariants:

1. At most one write is in flight. The machine waits for its reply even after the caller has given up, because only the
   reply says what must be removed.
2. A hold has no key in NEW, PAUSED, EVICTED and ENDED. A removal is repeated until a server answers it.
3. The caller gets exactly one of ADMIT and FAIL. A holder is told of its loss before the machine removes its key.
4. A try writes its key only if that admits it. It queues like a waiter only after ``CONFLICTS_MAX`` conflicts.
"""

from enum import Enum, auto

CONFLICTS_MAX = 4
"""Number of conditional entries after which a try enters the queue unconditionally."""


class HoldState(Enum):
    NEW = auto()
    """Not started, or waiting for its turn with the caller's lease."""
    ENTERING = auto()
    """The write of its key is in flight."""
    CHECKING = auto()
    """A try reads the queue."""
    WAITING = auto()
    RETRYING = auto()
    """The removal of its key is in flight. Then it pauses, and enters at the end of the queue."""
    PAUSED = auto()
    HELD = auto()
    LOST = auto()
    """Its key stays until the release, or for one more TTL, because the work may need that time to stop."""
    EVICTING = auto()
    """Lost, and the removal of its key is in flight."""
    EVICTED = auto()
    """Lost and without a key, but not yet released by its owner."""
    WITHDRAWING = auto()
    """Given up while the write of its key is in flight."""
    LEAVING = auto()
    """Given up or released, and the removal of its key is in flight."""
    ENDED = auto()


class HoldEvent(Enum):
    START = auto()
    """The caller asks, or a pause is over."""
    ADMITTED = auto()
    """Its key exists, and its rule admits it."""
    QUEUED = auto()
    """Its key was written, and others may block it."""
    CONFLICT = auto()
    """A conditional entry was not written, because the queue had other keys than expected."""
    FREE = auto()
    """The queue would admit a new key."""
    BLOCKED = auto()
    """Others hold the lock, and the caller does not wait."""
    FAILED = auto()
    """A request has failed, or its outcome is unknown."""
    REMOVED = auto()
    KEY_LOST = auto()
    LEASE_LOST = auto()
    """Its lease may have ended, or its key can no longer be read."""
    ABORT = auto()
    """A timeout, ``max_hold_s``, a permanent error, or the end of the client."""
    RELEASE = auto()
    """The owner releases it, or is cancelled."""


class HoldAction(Enum):
    NEW_KEY = auto()
    """Choose a key, and request its lease unless that is the caller's."""
    ENTER = auto()
    """Write the key. The reply is ADMITTED, QUEUED or FAILED."""
    ENTER_IF_FREE = auto()
    """Write the key unless one was created since the last CHECK. The reply is ADMITTED, CONFLICT or FAILED."""
    WITHDRAW = auto()
    """Cancel the write if it is still unsent. Its reply is then FAILED."""
    CHECK = auto()
    """Read the queue. The reply is FREE (without a key), ADMITTED (with one) or BLOCKED."""
    WAIT = auto()
    """Follow the queue until ADMITTED."""
    REMEMBER = auto()
    """Log the reason for a retry, and keep it for the caller."""
    PAUSE = auto()
    """Back off, and then report START."""
    REMOVE = auto()
    """Delete the key, and revoke the lease unless it is the caller's. The reply is REMOVED or FAILED."""
    ADMIT = auto()
    """Return the lock to the caller."""
    FAIL = auto()
    """Raise the reason to the caller."""
    REPORT_LOSS = auto()
    FORGET = auto()
    """Free what the client keeps for this hold."""


State = HoldState
Event = HoldEvent
Action = HoldAction

RELEASED = (State.WITHDRAWING, State.LEAVING, State.ENDED)
"""The states in which the owner is done with the hold."""
REMOVED_BY_RELEASE = (State.HELD, State.LOST, State.WAITING, State.CHECKING)
"""The states in which RELEASE leads to REMOVE at once."""
REMOVING = (State.RETRYING, State.EVICTING, State.LEAVING)

Transition = tuple[HoldState, *tuple[HoldAction, ...]]


class HoldMachine:
    """The state of one hold. The module's docstring shows the transitions and lists the invariants.

    ``waits`` is false if the caller takes the lock only when it is free. ``owns_lease`` is false if the caller supplied
    the lease. A waiter that loses its key enters again with a new lease if it owns the lease, and fails otherwise.
    """

    def __init__(self, *, waits: bool = True, owns_lease: bool = True) -> None:
        self.state = State.NEW
        self.waits = waits
        self.owns_lease = owns_lease
        self.conflicts = 0

    def handle(self, event: HoldEvent) -> list[HoldAction]:
        """Returns the actions to perform, in order. A new state ends the CHECK, WAIT or PAUSE of the old one."""
        self.state, *actions = self._transition(event)
        return actions

    @property
    def _entry(self) -> HoldAction:
        """The action that writes the key.

        A caller that does not wait writes it only if the lock is free, until that has failed ``CONFLICTS_MAX`` times.
        """
        return Action.ENTER if self.waits or self.conflicts >= CONFLICTS_MAX else Action.ENTER_IF_FREE

    def _transition(self, event: HoldEvent) -> Transition:
        """Returns the next state, followed by the actions. An event that does not apply changes nothing."""
        match self.state, event:
            # 1. Acquire.
            case State.NEW | State.PAUSED, Event.START:
                return State.ENTERING, Action.NEW_KEY, self._entry
            case State.CHECKING, Event.FREE:
                return State.ENTERING, self._entry
            case State.ENTERING | State.CHECKING | State.WAITING, Event.ADMITTED:
                return State.HELD, Action.ADMIT
            case State.ENTERING, Event.QUEUED:
                return (State.WAITING, Action.WAIT) if self.waits else (State.CHECKING, Action.CHECK)
            case State.ENTERING, Event.CONFLICT:
                self.conflicts += 1
                return State.CHECKING, Action.CHECK

            # 2. Release.
            case State.HELD | State.LOST, Event.RELEASE:
                return State.LEAVING, Action.REMOVE
            case State.LEAVING, Event.REMOVED:
                return State.ENDED, Action.FORGET
            case state, Event.FAILED if state in REMOVING:
                return state, Action.REMOVE

            # 3. Lose it.
            case State.HELD, Event.LEASE_LOST:
                return State.LOST, Action.REPORT_LOSS
            case State.HELD, Event.KEY_LOST | Event.ABORT:
                return State.EVICTING, Action.REPORT_LOSS, Action.REMOVE
            case State.LOST, Event.ABORT:
                return State.EVICTING, Action.REMOVE
            case State.EVICTING, Event.REMOVED:
                return State.EVICTED, Action.FORGET
            case State.EVICTING, Event.RELEASE:
                return (State.LEAVING,)
            case State.EVICTED, Event.RELEASE:
                return (State.ENDED,)

            # 4. Try again.
            case State.ENTERING, Event.FAILED:
                return State.RETRYING, Action.REMEMBER, Action.REMOVE
            case State.CHECKING | State.WAITING, Event.KEY_LOST | Event.LEASE_LOST if self.owns_lease:
                return State.RETRYING, Action.REMEMBER, Action.REMOVE
            case State.RETRYING, Event.REMOVED:
                return State.PAUSED, Action.PAUSE
            case _, Event.KEY_LOST | Event.LEASE_LOST if self.owns_lease:
                return (self.state,)

            # 5. Give up.
            case State.WITHDRAWING, Event.ADMITTED | Event.QUEUED | Event.CONFLICT | Event.FAILED:
                return State.LEAVING, Action.REMOVE
            case state, Event.BLOCKED | Event.KEY_LOST | Event.LEASE_LOST | Event.ABORT | Event.RELEASE:
                return _GIVING_UP.get(state, (state,))
        return (self.state,)


_GIVING_UP: dict[HoldState, Transition] = {
    State.NEW: (State.ENDED, Action.FAIL, Action.FORGET),
    State.PAUSED: (State.ENDED, Action.FAIL, Action.FORGET),
    State.ENTERING: (State.WITHDRAWING, Action.FAIL, Action.WITHDRAW),
    State.CHECKING: (State.LEAVING, Action.FAIL, Action.REMOVE),
    State.WAITING: (State.LEAVING, Action.FAIL, Action.REMOVE),
    State.RETRYING: (State.LEAVING, Action.FAIL),
}
