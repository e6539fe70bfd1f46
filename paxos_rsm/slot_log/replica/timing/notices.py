"""Notices: special timeouts that a server logs before its commands (docs/internals/protocol.md, "Time and versions").

A notice carries the time of the cluster, which never goes back. If the logged time is ahead, the servers must not
follow their clocks, or the time would stand still until the clocks have caught up. Instead the time advances more
slowly until it agrees with them.
"""

from collections.abc import Callable, Sequence

from paxos_rsm.machines.base import CLOCK, NewForm, Timeout
from paxos_rsm.machines.failures import calling, guarded
from paxos_rsm.machines.interfaces import Interfaces
from paxos_rsm.machines.internal import NO_VERSION
from paxos_rsm.machines.pausing import KNOWS_NO_PAUSES, logged_terms_of, member_code_of
from paxos_rsm.machines.upgrade import RUNNING_PHASES, MemberCode
from paxos_rsm.slot_log.codec.frames import effects_field, is_registration, is_upkeep, timeouts_frame
from paxos_rsm.slot_log.replica.surroundings import Clock, Peers
from paxos_rsm.slot_log.replica.timing.seed_renewal import SeedRenewal

SLOWER = 0.9
"""Speed of the time while it is ahead of the server's clock."""


class Notices:
    """Builds notices: the log records that tell the state machine the time and the members' code versions.

    A deterministic state machine cannot look these up itself. If ``versions`` is empty, it needs no notices.
    """

    def __init__(
        self,
        interfaces: Interfaces,
        peers: Peers,
        clock: Clock,
        tick_ms: int,
        applied_slot: Callable[[], int] = int,
        read_day_ms: Callable[[], int] | None = None,
    ) -> None:
        """``applied_slot`` supplies the slot for error messages. ``read_day_ms`` replaces the wall clock."""
        self.is_restoring = False
        """Whether another thread may be restoring a raw state machine, which must not be called then."""
        self._applied_slot = applied_slot
        self._formed, self._timed = interfaces.formed, interfaces.clock
        self._announcements = guarded(self._formed, "announcements", applied_slot)
        service = interfaces.pausing
        self._can_pause = service is not None
        self._has_objects = interfaces.effects is not None
        self._terms = None if service is None else logged_terms_of(service)
        self.code = MemberCode(0, KNOWS_NO_PAUSES) if service is None else member_code_of(service)
        """That of a service."""
        self.versions, self.forms = interfaces.versions, interfaces.forms
        self._seeds = None if interfaces.seeded is None else SeedRenewal(interfaces.seeded, clock)
        self._peers = peers
        self._clock = clock
        self._read_day_ms = read_day_ms or clock.day_ms
        self._tick_ms = tick_ms
        self._seen_ms = 0
        """The logged time from which this server counts, and when it was first seen."""
        self._seen_at = 0.0

    def time_ms(self) -> int:
        """Returns the time of the cluster, in milliseconds since 1970. Call it at least once a tick."""
        now = self._clock.now()
        try:
            in_state_ms = self._seen_ms if self._timed is None or self.is_restoring else self._timed.time_ms
        except Exception:
            with calling(self._timed, "time_ms", self._applied_slot()):
                raise
        passed_ms = (now - self._seen_at) * self._tick_ms / self._clock.tick
        counted_ms = self._seen_ms + int(SLOWER * passed_ms)
        # A time is already old when it is applied, so counting again from each one would lose time under traffic.
        if not self._seen_ms <= in_state_ms <= counted_ms:
            self._seen_ms, self._seen_at, counted_ms = in_state_ms, now, in_state_ms
        return max(self._read_day_ms(), counted_ms)

    @property
    def terms_are_too_old(self) -> bool:
        """Whether a service has loaded a state under terms that its code does not fit."""
        return self._terms is not None and self._terms.are_too_old

    def must_precede(self, frames: Sequence[bytes]) -> bool:
        """Whether frames need a notice. An idle cluster logs none, because new code could meet it after a full stop."""
        if self._has_objects:  # their effects are logged, so new code repeats nothing
            return True
        if self._can_pause:
            return not all(map(is_upkeep, frames))
        return not all(is_upkeep(each) or is_registration(each) for each in frames)

    def make(self, *, ends_pause: bool = False) -> list[Timeout]:
        """Returns the next notice: the time, followed by the versions or class forms that all members support.

        A service that takes no commands offers new terms only with ``ends_pause``, which its policy decides.
        """
        lowest, time = self._peers.least_versions(), Timeout(CLOCK, self.time_ms())
        if self._formed is not None:
            if self.is_restoring:
                return [time]
            if self._terms is not None:
                if self._terms.standing.phase not in RUNNING_PHASES and not ends_pause:
                    lowest = dict.fromkeys(lowest, NO_VERSION)  # as if a member were down, so nothing begins
                return self.with_seed([time, *self._announcements(lowest, self._peers.other_codes)])
            return self.with_seed([time, *self._announcements(lowest, self._peers.other_forms)])
        return self.with_seed([time, *map(Timeout._make, lowest.items())])

    def with_seed(self, notice: list[Timeout]) -> list[Timeout]:
        """Ends the notice of a service with a new seed, if one is due."""
        if self._seeds is None or self.is_restoring:
            return notice
        return notice + self._seeds.timeouts(has_new_terms=has_new_form(notice))


def has_new_form(notice: Sequence[Timeout]) -> bool:
    return any(isinstance(each, NewForm) for each in notice)


def member_frame(notice: Sequence[Timeout]) -> bytes:
    """Encodes a notice for the leader, without the forms that may be too large. The leader's gate logs those."""
    return timeouts_frame([each for each in notice if not (isinstance(each, NewForm) and each.split)])


def leader_frames(time_ms: int, announced: Sequence[Timeout], part_bytes: int) -> list[bytes]:
    """Encodes a notice of the leader's gate. Forms that exceed ``part_bytes`` are split over several frames."""
    notice, frames, free_bytes = [Timeout(CLOCK, time_ms)], [], part_bytes
    for each in announced:
        if isinstance(each, NewForm) and each.split and (free_bytes := free_bytes - len(each.form)) < 0:
            *parts, last = each.split(part_bytes)
            frames += [effects_field([part]) for part in parts]
            frames.append(timeouts_frame([notice[0], NewForm(each.timer, each.armed, last)]))
        else:
            notice.append(each)
    return [*frames, timeouts_frame(notice)]
