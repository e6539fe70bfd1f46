"""The key-value machine must answer every command like the simple model.

There are a few hundred examples by default, and as many as you like with ``MODEL_EXAMPLES=10000`` (``make model``).
"""

import copy
import os
from random import Random

import pytest

from paxos_rsm.machines.base import Caller, Position, Timeout, Timer
from paxos_rsm.store.codec import (
    KvCodec,
    encode_command,
    encode_result,
    response_from_bytes,
    result_to_pb,
)
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.store.machine.types import (
    BAD_COMMAND,
    NOT_A_QUERY,
    KvError,
    LeaseGrant,
    LeaseGrantResult,
    LeaseKeepAliveResult,
    Put,
    Range,
    SetRules,
)
from paxos_rsm.store.machine.validation import is_read_only
from paxos_rsm.testing.checks.kv_reference import ArmedLease, KvReference
from paxos_rsm.testing.simulating.contract.shrinking import fewest
from tests.campaigns.model import commands
from tests.campaigns.model.commands import DISTANCES, LEASE_IDS, placed
from tests.support.forms import short_or_long
from tests.unit.store.machine.invariants import require_invariants

EXAMPLES = int(os.environ.get("MODEL_EXAMPLES", short_or_long(100, 600)))
FIRST_SEED = int(os.environ.get("MODEL_FIRST_SEED", 0))
STEPS = 30

pytestmark = pytest.mark.timeout(0)


class MachineBesideModel:
    """Gives the same commands to the machine and to the model, and compares the answers."""

    def __init__(self):
        self.machine = KeyValueMachine(KvCodec())
        self.model = KvReference()
        self.slot = 0
        self.views = []
        self.execute(LeaseGrant(60, 7))  # which most of the plain puts use

    def execute(self, *drawn):
        """Executes commands as one frame. The model is executed first, so it provides their revisions."""
        self.slot += 1
        frame = []
        expected = []
        armed = []
        for each in drawn:
            command = placed(each, self.model.revision)
            result = self.model.execute(command)
            if isinstance(result, LeaseGrantResult) or (
                isinstance(result, LeaseKeepAliveResult) and result.ttl_s
            ):
                armed.append(command.id)
            frame.append(command)
            expected.append(result)
        results = self.machine.apply_batch([encode_command(each) for each in frame], Position(self.slot, 0))
        for command, result, answer in zip(frame, results, expected, strict=True):
            same(result, answer, command)
        self.take_timers([lease for lease in armed if lease in self.model.leases])

    def set_rules(self, rules: SetRules):
        """Sets rules, as only a server can."""
        self.slot += 1
        frame, at = [encode_command(rules)], Position(self.slot, 0)
        assert self.machine.apply_batch(frame, at) == [BAD_COMMAND]
        (result,) = self.machine.apply_as(Caller("", 1, is_relayed=True), frame, at)
        same(result, self.model.execute(rules), rules)

    def take_timers(self, armed):
        """Checks the new timers: one for each lease that was granted or renewed, in the order of the last change."""
        last = [lease for at, lease in enumerate(armed) if lease not in armed[at + 1 :]]
        assert list(self.machine.take_timers()) == [self.timer_of(lease) for lease in last]

    def timer_of(self, lease):
        """Returns the present timer of a lease."""
        ttl_s, armed = self.model.leases[lease]
        return Timer(lease, armed, ttl_s * 1000)

    def garbage(self, data):
        """Checks that invalid bytes are refused as a command and as a query."""
        self.slot += 1
        assert self.machine.apply_batch([data], Position(self.slot, 0)) == [BAD_COMMAND]
        assert self.machine.query(data) == encode_result(BAD_COMMAND)

    def query(self, command):
        """Executes a command as a query. Commands that write are refused, or fail with their own error."""
        command = placed(command, self.model.revision)
        answer = self.machine.execute_query(command)
        if is_read_only(command):
            same(answer, self.model.execute(command), command)
        else:
            assert answer == NOT_A_QUERY or answer == copied(self.model).execute(command)
            assert isinstance(answer, KvError)

    def tidy(self, records_max):
        """Removes old records, which must not be visible. The number depends on the size of the state."""
        self.machine.tidy(records_max)

    def time_out(self, leases, stale):
        """Lets leases expire. Only a time-out of the present timer counts, and only once."""
        known = self.model.leases
        timeouts = [Timeout(lease, known.get(lease, ArmedLease(0, 1)).armed - stale) for lease in leases]
        self.model.time_out(timeouts)
        self.slot += 1
        self.machine.time_out(timeouts, Position(self.slot, 0))

    def restore(self):
        """Continues with a restored copy of the machine. All leases must have their timers."""
        restored = KeyValueMachine(KvCodec())
        restored.restore(self.machine.snapshot())
        assert restored.digest() == self.machine.digest()
        armed = restored.take_timers()
        assert sorted(armed) == sorted(map(self.timer_of, self.model.leases))
        self.machine = restored

    def take_a_view(self):
        """Starts a snapshot that is read later, after other commands."""
        if len(self.views) < 2:
            self.views.append((self.machine.snapshot(), copied(self.model), self.machine.digest()))

    def read_a_view(self):
        """Restores the oldest open snapshot, and compares it with the model of its time."""
        if not self.views:
            return
        view, model, digest = self.views.pop(0)
        restored = KeyValueMachine(KvCodec())
        restored.restore(view)
        assert restored.digest() == digest
        same_state(restored, model)

    def watch(self, distance, records_max):
        same_changes(self.machine, self.model, self.model.revision + 1 - max(0, distance), records_max)

    def the_same_at_a_glance(self):
        """Compares revisions, leases, rules and sizes, and checks the store's invariants."""
        assert self.machine.revision == self.model.revision
        assert self.machine.compacted_revision == self.model.compacted
        assert self.machine.lease_ids() == sorted(self.model.leases)
        assert self.machine.quota_bytes == self.model.quota
        assert (self.machine.rules, self.machine._store.reserve_left) == (
            self.model.rules,
            self.model.reserve_left,
        )
        assert self.machine.state_bytes == self.model.state_bytes()
        assert self.machine.is_over_quota == self.model.is_over_quota()
        require_invariants(self.machine._store)

    def the_same_state(self):
        same_state(self.machine, self.model)


def copied(model):
    """Returns a copy of a model. Its values never change, so they need not be copied."""
    made = copy.copy(model)
    for name in ("events", "leases", "ended"):
        setattr(made, name, copy.copy(getattr(model, name)))
    made.versions = {key: versions[:] for key, versions in model.versions.items()}
    return made


def same(result, expected, command):
    """Checks that the answers and their types are equal, also after encoding."""
    assert result == expected, command
    assert type(result) is type(expected), command
    assert response_from_bytes(encode_result(result)) == result_to_pb(result), command


def same_state(machine, model):
    """Compares every readable revision, the leases, and all changes since the compaction."""
    for revision in range(max(1, model.compacted), model.revision + 1):
        everything = Range(b"\0", b"\0", revision=revision)
        same(machine.execute_query(everything), model.execute(everything), everything)
    assert len(machine) == len(model.within(b"\0", b"\0", model.revision))
    assert machine.lease_ids() == sorted(model.leases)
    for each, (ttl_s, _) in model.leases.items():
        lease = machine.lease(each)
        assert (lease.ttl_s, lease.keys) == (ttl_s, model.keys_of(each))
    same_changes(machine, model, max(1, model.compacted + 1), 3)


def same_changes(machine, model, first_revision, records_max):
    """Compares pages of changes: each once, in order, by whole revisions, with the previous values."""
    expected = [event for event in model.events if event.mod_revision >= first_revision]
    found = []
    following = first_revision
    while True:
        try:
            page = machine.changes(following, records_max)
        except ValueError:
            assert following <= model.compacted
            return
        assert following > model.compacted
        if not page:
            break
        assert len(page) <= records_max or len({record[2] for record in page}) == 1
        found += page
        following = page[-1][2] + 1
    assert found == expected
    for record, event in zip(found, expected, strict=True):
        assert machine.previous(record) == model.replaced(event), record


# ---- the steps -----------------------------------------------------------------------------------------------

BAD_BYTES = [b"", b"\x00", b"\xff" * 7, b"\x12\x05\x0a\x09", b"\x3a\x02"]
SINGLE = (
    *(commands.put, commands.delete, commands.txn, commands.range_, commands.compaction, commands.quota),
    *(commands.grant, commands.renewal, commands.revocation, commands.compactor),
)
FRAME = *[commands.put] * 4, commands.delete, commands.txn, commands.txn, commands.grant, commands.revocation


def several(draws, rnd, least, most):
    """Returns between ``least`` and ``most`` random commands."""
    return [rnd.choice(draws)(rnd) for _ in range(rnd.randint(least, most))]


KINDS = (
    *(("execute", lambda rnd, draw=draw: [draw(rnd)]) for draw in SINGLE),
    ("execute", lambda rnd: several([commands.plain_put], rnd, 2, 6)),
    # Commands of one frame must give the same results as separate ones.
    ("execute", lambda rnd: several(FRAME, rnd, 2, 5)),
    ("set_rules", lambda rnd: [commands.rules(rnd)]),
    ("query", lambda rnd: [commands.txn(rnd)]),
    ("query", lambda rnd: [commands.range_(rnd)]),
    ("garbage", lambda rnd: [rnd.choice(BAD_BYTES)]),
    ("tidy", lambda rnd: [rnd.randint(0, 4)]),
    ("time_out", lambda rnd: [rnd.choices(LEASE_IDS, k=rnd.randint(1, 3)), rnd.random() < 0.5]),
    ("watch", lambda rnd: [rnd.choice(DISTANCES), rnd.randint(1, 5)]),
    *((name, lambda rnd: []) for name in ("restore", "take_a_view", "read_a_view")),
)
"""Methods of MachineBesideModel, and how to draw their arguments."""


def drawn_steps(seed):
    """Draws steps of only some kinds, so that rare combinations occur, too."""
    rnd = Random(seed)
    kinds = rnd.sample(KINDS, rnd.randint(6, len(KINDS)))
    return [(name, draw(rnd)) for name, draw in rnd.choices(kinds, k=STEPS)]


def play(steps):
    """Runs the steps on a new machine and model, and compares the two after each step."""
    beside = MachineBesideModel()
    for name, arguments in steps:
        getattr(beside, name)(*arguments)
        beside.the_same_at_a_glance()
    beside.the_same_state()


def fails(steps):
    """Whether these steps raise an error."""
    try:
        play(steps)
    except Exception:
        return True
    return False


@pytest.mark.slow
def test_the_machine_answers_like_the_model():
    """A failure reports its seed and the fewest steps that reproduce it."""
    for seed in range(FIRST_SEED, FIRST_SEED + EXAMPLES):
        steps = drawn_steps(seed)
        if fails(steps):
            steps = fewest(steps, fails)
            try:
                play(steps)
            except Exception as error:
                error.add_note(f"with seed {seed}, whose necessary steps are {steps}")
                raise


def test_the_comparison_can_fail():
    """A machine that has missed one write must differ from the model in every comparison."""
    beside = MachineBesideModel()
    beside.execute(Put(b"a", b"x"), LeaseGrant(60, 7))
    beside.machine.execute(Put(b"a", b"y"))
    for wrong in (
        lambda: beside.execute(Put(b"b")),
        lambda: beside.query(Range(b"a")),
        beside.the_same_at_a_glance,
        lambda: beside.watch(2, 1),
        beside.the_same_state,
    ):
        with pytest.raises(AssertionError):
            wrong()
    assert fewest([("tidy", [1]), ("no such method", []), ("restore", [])], fails) == [("no such method", [])]
