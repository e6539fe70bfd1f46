"""Injects the faults of a run of a program (``testing/engine/faults.py``) until the world is healed."""

from collections.abc import Callable, Collection, Sequence
from functools import partial

from paxos_rsm.store.locking.kept_alive import KeptAlive
from paxos_rsm.testing.engine.disk import SYNC_S
from paxos_rsm.testing.engine.faults import PROGRAM_FAULTS, rng_for
from paxos_rsm.testing.engine.loop import Process
from paxos_rsm.testing.engine.machine import Machine
from paxos_rsm.testing.world.base import WorldBase
from paxos_rsm.testing.world.network import DELAY_S, End
from paxos_rsm.testing.world.rot import rot
from paxos_rsm.testing.world.supervised import Supervised

PAUSE_S = 2.0
"""Average seconds between two faults."""
LASTS_S = 3.0
"""Average duration of a fault in seconds."""
SOON_S = 1.0
"""Average seconds until a process with a lease is looked for again."""
LEASES_MAX = 3
"""Maximum duration of a pause that outlives a lease, as a multiple of its TTL."""
WALL_OFFSET_S = 60.0
DRIFT = 0.045
"""Maximum error of the speed of monotonic clocks. Any two differ by less than --read-lease-drift-percent."""
SLOW_LINK_BYTES_PER_S = 100e3, 1e6
ON_DISKS = ("slow-disk", "full-disk", "bit-rot")
"""Faults that only affect servers."""
ON_CLOCKS = frozenset({"clocks", "drift"})
"""Faults that affect every machine from its start."""
INTERRUPTING = frozenset(PROGRAM_FAULTS) - {*ON_DISKS, *ON_CLOCKS, "slow-network"}
"""Faults that hit one of the user's processes or its connections."""


class Faults:
    def __init__(
        self, world: WorldBase, processes: Sequence[Supervised], names: Collection[str], end_s: float
    ) -> None:
        self._world = world
        self._processes = processes
        self._names = names
        self._end_s = end_s
        self._is_over = not self._names
        self._schedule = rng_for(world.seed, "schedule of faults")
        self._random = rng_for(world.seed, "faults")
        self._clocks = rng_for(world.seed, "clocks")
        self._pauses = rng_for(world.seed, "long pauses")
        """Random numbers for pauses that outlive leases. Without these pauses, the other faults are the same."""
        self.begun: dict[str, float] = {}
        """Time of the last start of each kind of fault."""
        self.fired = world.events.fault_counts
        self._injectors: dict[str, Callable[[Supervised], None]] = {
            "kill": partial(self._stop, stop=Supervised.kill, resume=Supervised.start),
            "power": partial(self._stop, stop=Supervised.lose_power, resume=Supervised.start),
            "freeze": self._freeze,
            "cut": self._cut,
            "reset": self._reset,
            "torn-frame": self._tear,
            "half-open": self._half_open,
            "narrow-link": self._slow_link,
            "slow-network": self._slow_network,
            "slow-disk": self._slow_disk,
            "full-disk": self._full_disk,
            "bit-rot": self._rot,
            "clocks": self._wrong_clocks,
            "drift": self._drift,
        }

    def start(self) -> None:
        self._schedule_next()
        self._freeze_lease_holder()

    def prepare(self, machine: Machine) -> None:
        """Gives a new machine a random clock drift and offset, if these faults are enabled."""
        drift, offset_s = (self._clocks.uniform(-most, most) for most in (DRIFT, WALL_OFFSET_S))
        if "drift" in self._names:
            self.begun.setdefault("drift", 0.0)
            machine.set_clock_rate(1 + drift, now=0.0)
        if "clocks" in self._names:
            self.begun.setdefault("clocks", 0.0)
            machine.wall_offset_s = offset_s

    def heal(self) -> None:
        """Ends all faults permanently. Clocks keep their speed and offset."""
        self._is_over = True
        network = self._world.network
        for faults in (network.cuts, network.slow_links, network.silent):
            faults.clear()
        network.delay_s = DELAY_S
        for supervised in self._processes:
            supervised.machine.disk.sync_s = SYNC_S
            supervised.machine.disk.cancel_faults()
            supervised.thaw()
            supervised.start()

    @property
    def have_ended(self) -> bool:
        """Whether no further fault begins."""
        return self._is_over or self._world.now > self._end_s

    @property
    def have_missed(self) -> bool:
        """Whether faults are on, but none has hit a user's process. If none could, a fault of a server counts."""
        if ON_CLOCKS.issuperset(self._names) or not self._end_s:
            return False
        targets = [each for each in self._processes if not each.is_server]
        if targets and INTERRUPTING.intersection(self._names):
            return not any(each.has_met_fault for each in targets)
        return not self.fired and not any(each.has_met_fault for each in self._processes)

    def _when_fault_ends(self, callback: Callable[[], None]) -> None:
        """Schedules ``callback`` after the random duration of a fault. Skips it if the world is healed by then."""

        def unless_over() -> None:
            if not self._is_over:
                callback()

        self._world.loop.after(self._random.expovariate(1 / LASTS_S), unless_over)

    def _undo_later(self, who: str, what: str, undo: Callable[[], object]) -> None:
        """Schedules the end of a fault: adds the event ``what`` to the timeline, and calls ``undo``."""

        def recover() -> None:
            self._world.note(who, what)
            undo()

        self._when_fault_ends(recover)

    def _schedule_next(self) -> None:
        self._world.loop.after(self._schedule.expovariate(1 / PAUSE_S), self._inject_next)

    def _inject_next(self) -> None:
        """Injects one random fault into a random process, and schedules the next one."""
        if self.have_ended:
            return
        # Drawn from all kinds, so that removing some of them does not change when the others happen.
        drawn = self._schedule.sample(PROGRAM_FAULTS, len(PROGRAM_FAULTS))
        name = next(each for each in drawn if each in self._names)
        self.begun[name] = self._world.now
        victims = [each for each in self._processes if each.is_running]
        if name in ON_DISKS:
            victims = [each for each in victims if each.machine.cluster is not None]
        if victims:
            self.fired[name] += 1
            victim = self._random.choice(victims)
            victim.has_met_fault |= name in INTERRUPTING
            self._injectors[name](victim)
        self._schedule_next()

    def _freeze_lease_holder(self) -> None:
        """Freezes a process for longer than its lease, so that it may go on with a lost lock. Reschedules itself."""
        if self.have_ended:
            return
        leases = self._leases()
        holders = [each for each in self._processes if each.is_running and each.process in leases]
        lasts_s = 0.0
        if holders and "freeze" in self._names:
            holder = self._pauses.choice(holders)
            lasts_s = leases[holder.process] * self._pauses.uniform(1, LEASES_MAX)
            self.begun["freeze"] = self._world.now
            self.fired["freeze"] += 1
            holder.freeze()
            self._world.loop.after(lasts_s, holder.thaw)
        # One at a time, and not always, so that the others can take the lock and work.
        next_s = lasts_s + self._pauses.expovariate(1 / max(lasts_s, SOON_S))
        self._world.loop.after(next_s, self._freeze_lease_holder)

    def _leases(self) -> dict[Process, float]:
        ttls_s: dict[Process, float] = {}
        for process, owner in self._world.loop.timer_owners():
            if isinstance(owner, KeptAlive):
                ttls_s[process] = max(owner.ttl_s, ttls_s.get(process, 0.0))
        return ttls_s

    def _freeze(self, victim: Supervised) -> None:
        if not victim.process.is_frozen:  # Otherwise it would continue before the end of the longer pause.
            self._stop(victim, Supervised.freeze, Supervised.thaw)

    def _stop(
        self, victim: Supervised, stop: Callable[[Supervised], None], resume: Callable[[Supervised], None]
    ) -> None:
        stop(victim)
        self._when_fault_ends(partial(resume, victim))

    def _cut(self, victim: Supervised) -> None:
        network, machine = self._world.network, victim.machine
        machines = network.machines.values()
        way = self._random.choice(("nothing reaches it", "nothing leaves it", "both ways"))
        cuts = network.cut(machines, [machine]) if way != "nothing leaves it" else set()
        if way != "nothing reaches it":
            cuts |= network.cut([machine], machines)
        self._world.note(victim.name, f"cut off: {way}")
        self._undo_later(victim.name, "reachable again", partial(network.cuts.difference_update, cuts))

    def _draw_connection(self, victim: Supervised) -> End | None:
        ends = [end for end in self._world.network.ends if end.process is victim.process]
        return self._random.choice(ends) if ends else None

    def _reset(self, victim: Supervised) -> None:
        if end := self._draw_connection(victim):
            self._world.note(victim.name, f"loses its connection with {end.peer.machine.name}")
            end.process.call(end.abort)

    def _tear(self, victim: Supervised) -> None:
        """Resets a connection while the victim sends, so that only a part of the data arrives."""
        if end := self._draw_connection(victim):
            what = f"loses its connection with {end.peer.machine.name} in the middle of a frame"
            end.tear(lambda: self._world.note(victim.name, what))

    def _half_open(self, victim: Supervised) -> None:
        """Makes the victim lose a connection without notifying the other end."""
        if end := self._draw_connection(victim):
            peer, silent = end.peer.machine.name, self._world.network.silent
            self._world.note(victim.name, f"loses its connection with {peer}, which does not notice")
            end.vanish()
            self._when_fault_ends(lambda: silent.discard(end))

    def _slow_link(self, victim: Supervised) -> None:
        slow_links, machine = self._world.network.slow_links, victim.machine
        slow_links[machine] = self._random.uniform(*SLOW_LINK_BYTES_PER_S)
        self._world.note(victim.name, f"has a slow link: {slow_links[machine] / 1000:.0f} kB/s")
        self._undo_later(victim.name, "has a fast link again", partial(slow_links.pop, machine, None))

    def _slow_disk(self, victim: Supervised) -> None:
        disk = victim.machine.disk
        disk.sync_s = self._random.uniform(0.01, 0.3)
        self._world.note(victim.name, f"has a slow disk: {disk.sync_s * 1000:.0f} ms for a sync")
        self._undo_later(victim.name, "has a fast disk again", partial(setattr, disk, "sync_s", SYNC_S))

    def _full_disk(self, victim: Supervised) -> None:
        victim.machine.disk.fill(copies_on_write=True)
        self._world.note(victim.name, "has a full disk")
        self._undo_later(victim.name, "has space on its disk again", victim.machine.disk.free_space)

    def _rot(self, victim: Supervised) -> None:
        """Kills a server, and flips a bit on its disk just before it restarts."""
        victim.kill()

        def start() -> None:
            path = "" if victim.process.is_alive else rot(victim.machine)
            if path:
                self._world.note(victim.name, f"has a flipped bit in {path}")
            victim.start()

        self._when_fault_ends(start)

    def _slow_network(self, victim: Supervised) -> None:
        network = self._world.network
        network.delay_s = self._random.uniform(0.001, 0.05)
        self._world.note("network", f"is slow: {network.delay_s * 1000:.0f} ms for every message")
        self._undo_later("network", "is fast again", partial(setattr, network, "delay_s", DELAY_S))

    def _wrong_clocks(self, victim: Supervised) -> None:
        """Makes the wall clock jump. The monotonic clock never jumps."""
        machine = victim.machine
        before_s = machine.wall_offset_s
        offset_s = machine.wall_offset_s = self._random.uniform(-WALL_OFFSET_S, WALL_OFFSET_S)
        way, jump = "ahead" if offset_s > 0 else "behind", f"a jump of {offset_s - before_s:+.0f} s"
        self._world.note(victim.name, f"has a wall clock that is {abs(offset_s):.0f} s {way}, after {jump}")

    def _drift(self, victim: Supervised) -> None:
        drift = self._random.uniform(-DRIFT, DRIFT)
        self._world.loop.set_clock_rate(victim.machine, 1 + drift)
        way = "fast" if drift > 0 else "slow"
        self._world.note(victim.name, f"has clocks that run {abs(drift):.1%} too {way}")
