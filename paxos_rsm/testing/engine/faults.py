"""The table of all simulated faults, and the random numbers from which a seed draws.

There are two kinds of runs. A run of *members* simulates the protocol, and ``testing/protocol_sim/nemesis.py`` injects
its faults. A run of a *program* simulates complete servers and clients, and ``testing/world/random_faults.py`` injects
them. Both share ``engine/disk.py`` and ``engine/links.py``. Real servers have a separate table,
``testing/chaos/kinds.py``.
"""

from collections.abc import Mapping
from random import Random
from types import MappingProxyType
from typing import NamedTuple

FAULTS_MISSED = (
    "no fault hit a process of your program in any seed, so its recovery was not tested. Faults start seconds of "
    "simulated time apart. Keep the processes working for longer before world.heal(), run more seeds, or call "
    "process.kill() after a random delay"
)


def rng_for(seed: int, purpose: str) -> Random:
    """Returns a separate random generator for one purpose of a seed.

    So removing one kind of fault changes little else in a run, and a failing seed can be minimized.
    """
    return Random(f"{seed}/{purpose}")


class FaultKind(NamedTuple):
    name: str
    hits: str
    does: str
    rates: tuple[float, ...] = ()
    """Rates per tick, of which a run of members draws one. Empty if such runs never have the fault."""
    in_programs: bool = False
    """Whether runs of programs have the fault."""
    alias: str = ""
    """A second name. Both are accepted everywhere, and runs of programs print this one."""


# A run of members draws its rates in this order, so moving a row changes the run of every seed.
FAULTS = (
    FaultKind("crash", "machine", "loses power, and unsynced writes", (0, 0.002, 0.01, 0.03), True, "power"),
    FaultKind("kill", "process", "is killed and starts again", (0, 0.002, 0.01), True),
    FaultKind("blackout", "machine", "all lose power at once", (0, 0, 0.002, 0.005)),
    FaultKind("pause", "process", "stops, even for longer than a lease", (0, 0, 0.005, 0.02), True, "freeze"),
    FaultKind("usurp", "leader", "another server starts an election out of turn", (0, 0, 0.01, 0.05, 0.1)),
    FaultKind("slow-disk", "disk", "syncs take long", (0, 0.005, 0.02), True),
    FaultKind("sync-error", "disk", "a sync fails", (0, 0, 0.005)),
    FaultKind("full-disk", "disk", "has no space for a while", (0, 0, 0.005), True),
    FaultKind("flip", "disk", "a bit flips while the server is down", (0, 0, 0.05, 0.2), True, "bit-rot"),
    FaultKind("wipe", "disk", "is erased", (0, 0, 0.01)),
    FaultKind("delete", "disk", "files are deleted under running servers", (0, 0, 0, 0.02)),
    FaultKind("isolate", "network", "a server loses all its links", (0, 0.005, 0.02)),
    FaultKind("one-way", "network", "a server cannot receive, or cannot send", (0, 0.005, 0.02)),
    FaultKind("partition", "network", "splits in two", (0, 0.005, 0.02)),
    FaultKind("ragged", "network", "random links are cut, each in one direction", (0, 0.005, 0.01)),
    FaultKind("quorum-loss", "network", "all servers reach only one follower", (0, 0, 0.005)),
    FaultKind("chain", "network", "each server reaches only two neighbours", (0, 0, 0.005)),
    FaultKind("constrained", "network", "the followers reach only one that is behind", (0, 0, 0.02)),
    FaultKind("coup", "leader", "does not hear that another server is elected", (0, 0.02, 0.05, 0.2)),
    FaultKind("streams", "connection", "breaks between two messages", (0, 0, 0.01), True, "reset"),
    FaultKind("reconnect", "network", "all cut links work again", (0, 0.02, 0.05)),
    FaultKind("snapshot", "snapshot", "is taken out of turn", (0, 0.01, 0.05)),
    FaultKind("absence", "process", "is away until the others have compacted their logs", (0, 0.01, 0.03)),
    FaultKind("interrupt", "snapshot", "power fails while it is taken, sent or installed", (0, 0.02, 0.1)),
    FaultKind("rot", "snapshot", "is damaged while the server is down", (0, 0, 0.05, 0.2)),
    FaultKind("old-copy", "disk", "an old copy of the data directory is put back", (0, 0, 0.01, 0.04)),
    FaultKind("clone", "disk", "a second server starts on a copy", (0, 0, 0.02)),
    FaultKind("change", "members", "one is added, promoted, removed or replaced", (0, 0, 0, 0.04)),
    FaultKind("hand-over", "leader", "hands over to another server", (0, 0, 0.02)),
    FaultKind("diverge", "memory", "the state of one server becomes wrong", (0, 0, 0, 0.01, 0.04)),
    FaultKind("expire", "session", "ends too early", (0, 0.02, 0.1)),
    FaultKind(
        "slow-apply", "process", "its raw state machine takes long for each slot", (0, 0, 0, 0, 0, 0.05)
    ),
    FaultKind("cut", "network", "a machine cannot receive, or cannot send, or both", in_programs=True),
    FaultKind("torn-frame", "connection", "breaks in the middle of a message", in_programs=True),
    FaultKind("half-open", "connection", "breaks, and the other end does not notice", in_programs=True),
    FaultKind("narrow-link", "network", "a machine sends and receives 100 to 1,000 kB/s", in_programs=True),
    FaultKind("slow-network", "network", "each packet takes 1 to 50 ms", in_programs=True),
    FaultKind("clocks", "clock", "wall clocks are wrong by up to a minute, and jump", in_programs=True),
    FaultKind("drift", "clock", "runs up to 4.5 % fast or slow", in_programs=True),
)

MEMBER_FAULTS: Mapping[str, tuple[float, ...]] = MappingProxyType(
    {fault.name: tuple(map(float, fault.rates)) for fault in FAULTS if fault.rates}
)
"""The faults in runs of members, with their rates."""

PROGRAM_FAULTS = tuple(fault.alias or fault.name for fault in FAULTS if fault.in_programs)
"""The faults in runs of programs."""


def name_for_members(name: str) -> str:
    """Translates the alias of a fault into its name in ``MEMBER_FAULTS``. Returns other names unchanged."""
    return next((fault.name for fault in FAULTS if fault.alias and fault.alias == name), name)


def name_for_programs(name: str) -> str:
    """Translates the name of a fault into its alias in ``PROGRAM_FAULTS``. Returns other names unchanged."""
    return next((fault.alias for fault in FAULTS if fault.alias and fault.name == name), name)
