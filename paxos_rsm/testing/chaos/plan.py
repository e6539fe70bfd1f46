"""Draws a plan from a seed before the run starts: which faults happen, and when.

Each round of the plan has every kind once, in random order. In the first round the faults do not overlap, so the cost
of each can be measured. Later rounds add companions, which strike during another fault.
"""

import itertools
import random
from collections.abc import Sequence
from dataclasses import dataclass, replace

from paxos_rsm.errors import ConfigError
from paxos_rsm.testing.chaos.kinds import KINDS, Kind, kinds_for

SERVERS = (3, 5, 7)
FIRST_AT_S = 3.0
"""Seconds before the first fault."""
RECOVERY_S = 5.0
"""Seconds from the end of a fault to the next one."""
PAUSE_S = (0.2, 1.0)
"""Range of a random additional pause in seconds, so that faults have no regular period."""
COMPANION_SHARE = 0.35
PICK_BITS = 32


@dataclass(frozen=True, slots=True)
class PlannedFault:
    """Times are seconds since the start of the run."""

    number: int
    kind: Kind
    role: str
    start_s: float
    duration_s: float
    pick: int
    """Seed of all further choices when the fault starts: the follower, the links, the delays."""
    companion_of: int | None = None
    """Number of the fault during which this one strikes. None if it is not a companion."""

    @property
    def end_s(self) -> float:
        return self.start_s + self.duration_s


@dataclass(frozen=True, slots=True)
class ChaosPlan:
    """All faults of a run, in the order of their start."""

    seed: int
    servers: int
    seconds: float
    faults: tuple[PlannedFault, ...]
    wanted: tuple[str, ...] = ()
    """Names of the kinds to draw from."""

    @property
    def not_reached(self) -> list[str]:
        """The wanted kinds for which this run is too short."""
        drawn = {fault.kind.name for fault in self.faults}
        return [name for name in self.wanted if name not in drawn]

    def combined(self, number: int) -> bool:
        """Whether another fault overlaps this one, so that its cost cannot be measured."""
        return any(
            fault.companion_of == number or (fault.number == number and fault.companion_of is not None)
            for fault in self.faults
        )


def draw_plan(
    seed: int, *, servers: int = 5, minutes: float = 5.0, only: Sequence[str] = (), times: int | None = None
) -> ChaosPlan:
    """Returns the plan of ``seed``.

    ``only`` restricts the plan to some kinds, without companions. With ``times``, the plan has each kind that many
    times and is as long as necessary. Otherwise it lasts ``minutes``. Raises ConfigError for invalid values, and if the
    time is too short for a single fault.
    """
    if servers not in SERVERS:
        raise ConfigError(f"chaos cannot run with {servers} servers: choose {', '.join(map(str, SERVERS))}")
    if minutes <= 0 or (times is not None and times < 1):
        raise ConfigError("a run needs a length above 0, and each fault at least once")
    kinds = _wanted(only, servers)
    wanted = tuple(kind.name for kind in kinds)
    rng = random.Random(seed)
    seconds = minutes * 60
    faults: list[PlannedFault] = []
    at_s = FIRST_AT_S
    for cycle in itertools.count() if times is None else range(times):
        order = list(kinds)
        rng.shuffle(order)
        for kind in order:
            fault = _draw_one(rng, len(faults), kind, at_s)
            if times is None and fault.end_s + RECOVERY_S > seconds:
                if not faults:
                    raise ConfigError(f"{seconds:g} s are too short for a single fault: increase --minutes")
                return ChaosPlan(seed, servers, seconds, tuple(faults), wanted)
            faults.append(fault)
            if cycle and not only and rng.random() < COMPANION_SHARE:  # the first cycle has no companions
                faults.append(_companion(rng, len(faults), fault, kinds))
            at_s = round(max(each.end_s for each in faults[-2:]) + RECOVERY_S + rng.uniform(*PAUSE_S), 1)
    return ChaosPlan(seed, servers, at_s, tuple(faults), wanted)


def _wanted(only: Sequence[str], servers: int) -> list[Kind]:
    for name in only:
        if name not in KINDS:
            raise ConfigError(f"there is no fault {name!r}; choose from {', '.join(KINDS)}")
        if KINDS[name].servers_min > servers:
            raise ConfigError(f"{name} needs {KINDS[name].servers_min} servers, but there are {servers}")
    if only:
        return [KINDS[name] for name in dict.fromkeys(only)]
    return kinds_for(servers)


def _draw_one(rng: random.Random, number: int, kind: Kind, start_s: float) -> PlannedFault:
    role = rng.choice(kind.roles)
    duration_s = round(rng.uniform(*kind.duration_s), 1)
    return PlannedFault(number, kind, role, start_s, duration_s, rng.getrandbits(PICK_BITS))


def _companion(rng: random.Random, number: int, fault: PlannedFault, kinds: Sequence[Kind]) -> PlannedFault:
    kind = rng.choice([each for each in kinds if each is not fault.kind])
    start_s = round(fault.start_s + rng.uniform(0.1, 0.9) * fault.duration_s, 1)
    return replace(_draw_one(rng, number, kind, start_s), companion_of=fault.number)
