"""Simulates the members of a service under faults, and checks what they find by comparing their whole states.

    python -m tests.campaigns.differences 2000

Each seed runs once for each kind in KINDS. A correct service must never cause a finding. After the faults, each member
must report exactly the members whose state differs from its own, and then log no further marks.
"""

import sys
from collections import Counter
from itertools import permutations

from paxos_rsm.paxos.types import Batch, split_frames
from paxos_rsm.services.messages.calls import encode_call
from paxos_rsm.slot_log.codec.frames import DIGEST_POINT, is_upkeep
from paxos_rsm.testing.engine.failure import Broken
from paxos_rsm.testing.engine.loop import here
from paxos_rsm.testing.protocol_sim.simulation import Simulation
from paxos_rsm.testing.simulating.simulated_machine import Subject
from tests.support.till import ADD, GET, Entry, Till

KINDS = CORRECT, ALWAYS, ONCE = "correct", "one member runs other code", "one command runs otherwise"
EVENTS = 700
MARK_TICKS = 50
FINDING_TICKS = 3 * MARK_TICKS
"""Ticks after the recovery within which the findings must be right. A slow clock and a long round trip fit in."""
SERVERS = 2, 3, 3, 3, 4, 5
LASTING_FAULTS = dict.fromkeys(("wipe", "flip", "rot", "delete", "clone", "old-copy", "change"), 0.0)
"""These can leave a voter without a server. The members then compare nothing."""


class AuditedTill(Till):
    """Keeps a fee that no response shows."""

    def __init__(self, is_planted):
        super().__init__()
        self.fees, self._is_planted = 0, is_planted

    def Add(self, request, context):
        self.fees += 1 + self._is_planted(self)
        return super().Add(request, context)

    def dump(self):
        return b"%d %d" % (self.cents, self.fees)

    def load(self, state):
        self.cents, self.fees = map(int, state.split())


class Deposits:
    def command(self, rnd, client, number):
        return encode_call(ADD, Entry(cents=rnd.randint(1, 9)).SerializeToString(), ())

    def query(self, rnd):
        return encode_call(GET, b"", ())


class ComparedSimulation(Simulation):
    def __init__(self, seed, kind):
        self.kind, self.has_run_once = kind, False
        changes = {"mark_ticks": MARK_TICKS, "servers": SERVERS[seed % len(SERVERS)]}
        changes |= {} if kind == CORRECT else LASTING_FAULTS
        subject = Subject(lambda: AuditedTill(self._is_planted), Deposits())
        super().__init__(seed, events=EVENTS, changes=changes, workload=subject)
        if kind != CORRECT:  # the simulator's own checks would end the run at the first difference
            self.oracle.digest = self.oracle.flaws.check_finding = lambda *_, **__: None

    def _is_planted(self, till):
        if self.kind == CORRECT or here().machine.name != self.servers[1].machine.name:
            return False
        is_due = self.kind == ALWAYS or (till.cents > 20 and not self.has_run_once)
        self.has_run_once |= is_due
        return is_due

    def _heal(self):
        super()._heal()
        env, configuration = self.env, self.oracle.configuration
        members = [each for each in self._members() if each.up]
        if not configuration or configuration.nodes - {each.node for each in members}:
            env.count("a voter is missing")
            return
        self._wait_until_right()
        recovered_slot = self.oracle.chosen_through
        self._run_ticks(MARK_TICKS * 5 // 2 if env.seed % 10 == 0 else 10)
        self._wait_until_right()  # a message that the faults have delayed may have come meanwhile
        if mistake := self._needless_mark(recovered_slot):
            raise Broken("differences", mistake)
        env.count("reported" if any(each.replica.states.differing for each in members) else "equal")

    def _wait_until_right(self):
        deadline = self.env.tick + FINDING_TICKS
        while mistake := self._mistake():
            if self.env.tick > deadline:
                raise Broken("differences", mistake)
            self._run_ticks(5)

    def _run_ticks(self, ticks):
        end = self.env.tick + ticks
        while self.env.tick < end:
            self.env.step()

    def _mistake(self):
        members = [each for each in self._members() if each.up]  # a removal may be decided late
        for one, other in permutations(members, 2):
            states, differ = one.replica.states, one.loop.watched.fees != other.loop.watched.fees
            uncompared = one.process.context.run(getattr, states, "uncompared")  # by that server's clock
            if uncompared or differ != (other.node in states.differing):
                return f"n{one.number} and n{other.number}: {differ=}, {states.differing=}, {uncompared=}"
        return ""

    def _needless_mark(self, after_slot):
        """One mark may still be owed to a member that has returned."""
        needless = -1
        for slot, entry in sorted(self.oracle.chosen.items()):
            frames = split_frames(entry.data) if isinstance(entry, Batch) and slot > after_slot else ()
            needless += (DIGEST_POINT in frames) - (not all(map(is_upkeep, frames)))
        return "an idle cluster keeps logging marks" if needless > 0 else ""


def run(seed, kind):
    """Returns the outcome of a seed, or raises AssertionError."""
    result = ComparedSimulation(seed, kind).run()
    assert result.failure is None, f"seed {seed}, {kind}: {result.failure}"
    (outcome,) = [each for each in ("reported", "equal", "a voter is missing") if result.fired[each]]
    assert kind != ALWAYS or outcome == "reported", f"seed {seed}, {kind}: {outcome}"
    return outcome


if __name__ == "__main__":
    for kind in KINDS:
        outcomes = Counter(run(seed, kind) for seed in range(int(sys.argv[1])))
        sys.stdout.write(f"{kind}: {dict(outcomes)}\n")
