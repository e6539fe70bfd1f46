"""The computer of a simulated server, and what the simulator knows about its data.

An *armed* host loses its power after a given number of further effects or disk operations, for example between a write
and the message that depends on it.
"""

from collections.abc import Callable

from paxos_rsm.paxos.types import Slot
from paxos_rsm.slot_log.datadir.initial import INITIAL_NAME
from paxos_rsm.slot_log.datadir.snapshot_files import snapshot_slot
from paxos_rsm.testing.checks.exposure import Exposure
from paxos_rsm.testing.engine.disk import DATA_DIRECTORY
from paxos_rsm.testing.engine.machine import Machine
from paxos_rsm.testing.engine.memory import MemoryFiles, PowerLost
from paxos_rsm.testing.protocol_sim.environment import SimEnvironment
from paxos_rsm.testing.protocol_sim.scenario import TICK_UNITS, UNIT_S, Scenario

INITIAL = f"{DATA_DIRECTORY}/{INITIAL_NAME}"
SNAPSHOTS = f"{DATA_DIRECTORY}/snapshots"


class Host:
    """The part of a server that outlives its processes."""

    def __init__(self, number: int, env: SimEnvironment, scenario: Scenario) -> None:
        self.number = number
        self.env = env
        self.scenario = scenario
        self.machine = Machine(f"n{number}", "", env.rng_for(f"disk {number}"))
        tick_units = scenario.tick_units[(number - 1) % len(scenario.tick_units)]
        env.loop.set_clock_rate(self.machine, TICK_UNITS / tick_units)
        self.disk = self.machine.disk
        self.disk.sync_s = scenario.sync_units * UNIT_S
        self.snapshot_random = env.rng_for(f"snapshots {number}")
        self.corrupted = False
        """Whether the server's files were damaged or deleted. It may refuse to start, or be refused."""
        self.lacks_snapshot = False
        """Whether a snapshot was damaged or lost. It starts, but may have to fetch another."""
        self.lacks_initial = False
        """Whether the initial state was deleted. The server does not restore it, and may notice much later."""
        self.diverged = False
        """Whether the server's state, in memory or on its disk, is wrong (marks.py)."""
        self.knows_diverged = False
        """Whether the server has found out that its state is wrong. Then it must not answer reads."""
        self.armed: int | None = None
        self.restarts_once = False
        """Set when the faults end, if the disk or the power has failed and the process may not have noticed yet."""
        self.exposure: Exposure | None = None
        """Set from a deletion of files until the server has rewritten them."""
        self.has_retired = False
        """Whether the server's classes drop an attribute that other servers may still have."""
        self.loses_workers = any(scenario.rates.values())
        """Whether the worker that runs the commands of objects is sometimes killed."""
        self.on_round: Callable[[int], int] = lambda job_count: 0
        """Called when the server's executor begins a round. Returns the minimum duration in units."""

    @property
    def files(self) -> MemoryFiles:
        return self.disk.files

    @property
    def is_healthy(self) -> bool:
        """Whether no fault has damaged the server's files, its snapshots or its state."""
        return not (self.corrupted or self.lacks_snapshot or self.diverged)

    @property
    def snapshot_slots(self) -> list[Slot]:
        slots = (snapshot_slot(path.rpartition("/")[2]) for path in self.files.paths(SNAPSHOTS))
        return [slot for slot in slots if slot is not None]

    def arm(self, effects: int, disk_operations: int | None = None) -> None:
        """Makes the server lose its power after this number of effects or, if given, disk operations."""
        self.armed = effects
        if disk_operations is not None:
            self.disk.lose_power_after(disk_operations)

    def disarm(self) -> None:
        """Cancels planned failures of the power and the disk."""
        self.armed = None
        self.disk.cancel_faults()

    def count_effect(self) -> None:
        """Counts an effect, such as a write or a sent message. Raises PowerLost if the armed number is used up."""
        if self.armed is not None:
            self.armed -= 1
            if self.armed < 0:
                raise PowerLost("power failure between two effects")

    def count(self, what: str) -> None:
        self.env.count(what)
        self.env.log(f"n{self.number}: {what}")
