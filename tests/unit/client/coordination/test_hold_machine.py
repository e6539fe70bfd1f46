"""Explores every interleaving of three contenders for a lock, and of three callers that share a lock object.

Rule 1: only its owner ends a hold. Rule 2: no hold is ended by a guess. Rule 3: a failed attempt refuses no others.
"""

import importlib
from contextvars import Context
from dataclasses import dataclass
from functools import cache
from itertools import product
from operator import attrgetter
from types import SimpleNamespace
from typing import NamedTuple

import pytest

from paxos_rsm import AsyncClient, InvalidArgument, LeaseLost
from paxos_rsm.client.coordination import hold_machine
from paxos_rsm.client.coordination.blocks import Block
from paxos_rsm.client.coordination.hold import HoldAttempt
from paxos_rsm.client.coordination.hold_machine import Action, Event, HoldMachine, State
from paxos_rsm.client.coordination.lock_state import LockState
from paxos_rsm.client.coordination.owners import HoldCaller, _lineage, this_caller
from paxos_rsm.store.locking.admission import FIRST, Admission
from tests.campaigns.mutants.mutant import Edit, source_of
from tests.support.forms import short_or_long

ENTRIES = (Action.ENTER, Action.ENTER_IF_FREE)
WRITES = (*ENTRIES, Action.REMOVE)
ACTIVITIES = (Action.CHECK, Action.WAIT, Action.PAUSE)


def test_every_transition_keeps_the_rules_for_removal_admission_and_release():
    for state, event, waits, owns_lease in product(State, Event, (True, False), (True, False)):
        machine = HoldMachine(waits=waits, owns_lease=owns_lease)
        machine.state = state
        actions, after = machine.handle(event), machine.state
        was_removing, is_removing = state in hold_machine.REMOVING, after in hold_machine.REMOVING
        starts_removal = is_removing and (not was_removing or event is Event.FAILED)
        assert (Action.REMOVE in actions) == starts_removal, (state, event)
        assert (Action.ADMIT in actions) == (after is State.HELD is not state), (state, event)
        if event is Event.RELEASE:
            assert (Action.REMOVE in actions) == (state in hold_machine.REMOVED_BY_RELEASE), state
            assert (after is state) == (state in hold_machine.RELEASED), state
        if event is Event.RELEASE or Action.FAIL in actions or state in hold_machine.RELEASED:
            assert after in hold_machine.RELEASED, (state, event)
        assert state is not State.ENDED or (after is state and not actions), event


# ---- three contenders: the real machine and rules of admission, with a model of the driver and the store ------


class Party(NamedTuple):
    """A contender: its machine, its session, and what its caller knows."""

    rule: Admission = FIRST
    waits: bool = True
    owns_lease: bool = True
    state: State = State.NEW
    conflicts: int = 0
    sent: tuple[Action, ...] = ()
    """Writes that the store has yet to execute, in order."""
    awaited: Action | None = None
    """The last write, until its reply arrives or is lost."""
    activity: Action | None = None
    reply: Event | None = None
    """The reply to the write or the activity, while it is in flight."""
    checked: frozenset[int] = frozenset()
    """The keys that its last CHECK has read, and that still exist."""
    knows_key: bool = False
    is_key_deleted: bool = False
    """Whether another client has deleted its key. It may hold until it learns that."""
    has_lease: bool = True
    outcome: Action | None = None
    works: bool = False
    is_forgotten: bool = False

    @property
    def may_start(self):
        return self.state is State.NEW or self.activity is Action.PAUSE


class World(NamedTuple):
    parties: tuple[Party, ...]
    faults_left: int
    queue: tuple[int, ...] = ()
    """The parties that have a key, the oldest first."""

    def with_party(self, who, party):
        return World((*self.parties[:who], party, *self.parties[who + 1 :]), self.faults_left, self.queue)

    def with_event(self, who, event, **changes):
        return self.with_party(who, handled(self.parties[who], event, **changes))

    def without_key(self, who):
        parties = (p._replace(checked=p.checked - {who}) if p.checked else p for p in self.parties)
        return World(tuple(parties), self.faults_left, tuple(each for each in self.queue if each != who))

    def keys(self):
        return [SimpleNamespace(who=each, value=self.parties[each].rule.suffix) for each in self.queue]

    def is_blocked(self, who):
        ahead = self.keys()[: self.queue.index(who) if who in self.queue else None]
        return bool(self.parties[who].rule.blockers(ahead))


@cache
def handled(party, event, **changes):
    """Gives an event to the real machine, and performs its actions as ``hold.py`` does."""
    machine = HoldMachine(waits=party.waits, owns_lease=party.owns_lease)
    machine.state, machine.conflicts = party.state, party.conflicts
    actions, p = machine.handle(event), SimpleNamespace(**party._asdict() | changes)
    if p.activity and machine.state is not p.state:
        p.activity = p.reply = None
    p.state, p.conflicts, p.works = machine.state, machine.conflicts, p.works and event is not Event.RELEASE
    for action in actions:
        if action in WRITES:
            assert not p.awaited, "invariant 1: two writes are in flight"
            p.sent, p.awaited = (*p.sent, action), action
        if action in ACTIVITIES:
            p.activity = action
        elif action in (Action.ADMIT, Action.FAIL):
            assert not p.outcome, "invariant 3: the caller gets two outcomes"
            p.outcome, p.works = action, action is Action.ADMIT
        elif action is Action.NEW_KEY:
            p.has_lease |= p.owns_lease
        elif action is Action.REPORT_LOSS:
            p.works = False
        elif action is Action.REMOVE:
            assert not p.works, "rule 1: the key of a working holder is removed"
            p.knows_key, p.is_key_deleted, p.checked = False, False, frozenset()
        elif action is Action.FORGET:
            assert not p.is_forgotten, "the hold is forgotten twice"
            p.is_forgotten = True
    if event is Event.KEY_LOST or (event is Event.LEASE_LOST and party.works):
        assert not p.works, "a holder does not learn of its loss"
    if event is Event.ABORT and p.outcome is Action.ADMIT:
        assert p.awaited or p.is_forgotten, "rule 2: a hold stays after max_hold_s"
    return Party(**vars(p))


def executed(world, who):
    """The store executes the oldest write of a session."""
    party = world.parties[who]
    write, has_new_keys = party.sent[0], not party.checked.issuperset(world.queue)
    if write is Action.REMOVE:
        world, reply = world.without_key(who), Event.REMOVED
    elif write is Action.ENTER_IF_FREE and has_new_keys:
        reply = Event.CONFLICT
    else:
        assert who not in world.queue, "a hold enters twice"
        world = world._replace(queue=(*world.queue, who))
        may_queue = party.waits or party.conflicts >= hold_machine.CONFLICTS_MAX
        assert may_queue or not world.is_blocked(who), "rule 3: a try writes a key that is not admitted"
        # In a long queue, the reply does not prove an admission. The model takes that case for readers.
        is_unproven = world.is_blocked(who) or (party.rule.reads and len(world.queue) > 1)
        reply = Event.QUEUED if write is Action.ENTER and is_unproven else Event.ADMITTED
    reply = reply if party.awaited and len(party.sent) == 1 else None
    return world.with_party(who, party._replace(sent=party.sent[1:], reply=reply, checked=frozenset()))


def read(world, who):
    """Returns the party after its CHECK or WAIT has read the queue, or None if it must keep waiting."""
    party = world.parties[who]
    if any(each.who == who for each in party.rule.admitted(world.keys())):
        return party._replace(reply=Event.ADMITTED)
    if party.activity is Action.WAIT:
        return None
    if world.is_blocked(who):
        return party._replace(reply=Event.BLOCKED)
    if party.knows_key:
        return party._replace(reply=Event.KEY_LOST)
    return party._replace(reply=Event.FREE, checked=frozenset(world.queue))


def steps(world, who):
    """Yields what can happen to a party without a further fault."""
    party = world.parties[who]
    if party.may_start:
        yield "starts", world.with_event(who, Event.START)
    if party.sent:
        yield "has a write executed", executed(world, who)
    if party.activity in (Action.CHECK, Action.WAIT) and not party.reply and (reader := read(world, who)):
        yield "reads", world.with_party(who, reader)
    if party.reply:
        event = Event.FAILED if party.awaited in ENTRIES and not party.has_lease else party.reply
        knows_key = party.knows_key or event in (Event.ADMITTED, Event.QUEUED)
        yield f"gets {event}", world.with_event(who, event, reply=None, awaited=None, knows_key=knows_key)
    if party.knows_key and party.is_key_deleted:
        yield "misses its key", world.with_event(who, Event.KEY_LOST, knows_key=False)
    if not party.has_lease and who in world.queue:
        yield "has its lease expire", world.without_key(who)
    if party.outcome is Action.ADMIT and party.state not in hold_machine.RELEASED:
        yield "releases", world.with_event(who, Event.RELEASE)


def faults(world, who):
    """Yields each fault that can hit a party, with the resulting state."""
    party = world.parties[who]
    if party.is_forgotten:
        return
    yield "times out", world.with_event(who, Event.ABORT)
    yield "is cancelled", world.with_event(who, Event.RELEASE)
    if party.has_lease:
        yield "loses its lease", world.with_event(who, Event.LEASE_LOST, has_lease=False)
    if who in world.queue and party.awaited is not Action.REMOVE:
        yield (
            "has its key deleted",
            world.with_party(who, party._replace(is_key_deleted=True)).without_key(who),
        )
    if party.awaited:
        yield "loses a reply", world.with_event(who, Event.FAILED, reply=None, awaited=None)
    if party.awaited and party.sent:
        yield "loses a write", world.with_event(who, Event.FAILED, awaited=None, sent=party.sent[:-1])


def check(world):
    """Asserts the invariants that must hold in every state."""
    holders = [each.rule for each in world.parties if each.works and not each.is_key_deleted]
    assert all(rule.reads for rule in holders) or all(len(holders) <= rule.limit for rule in holders), (
        "too many holders"
    )
    for party in (world.parties[who] for who in world.queue):
        assert party.state not in (State.NEW, State.PAUSED, State.EVICTED, State.ENDED), (
            "invariant 2: a key is left behind"
        )
        assert party.awaited or party.outcome is not Action.FAIL, "rule 3: a failed attempt keeps its key"


def explore_contenders(parties, faults_max):
    """Returns the number of states. Every path must end, with each hold forgotten and an empty queue."""
    is_finished = {}

    def visit(world):
        is_finished[world] = False
        check(world)
        # Other parties cannot see a start or the arrival of a reply. One order of such steps stands for all.
        local = [who for who, each in enumerate(world.parties) if each.reply or each.may_start]
        movers = local[:1] or range(len(parties))
        moves = [(who, *step) for who in movers for step in steps(world, who)]
        if not moves:
            assert all(each.outcome and each.is_forgotten for each in world.parties), "a contender is stuck"
        if world.faults_left:
            faulty = world._replace(faults_left=world.faults_left - 1)
            moves += [(who, *fault) for who in movers for fault in faults(faulty, who)]
        for who, what, after in moves:
            try:
                if (was_finished := is_finished.get(after)) is None:
                    visit(after)
                assert was_finished is not False, "a contender retries without end"
            except AssertionError as error:
                error.__notes__ = [f"contender {who} {what}", *getattr(error, "__notes__", ())]
                raise
        is_finished[world] = True

    handled.cache_clear()
    visit(World(parties, faults_max))
    return len(is_finished)


TWO, READS = Admission(2), Admission(reads=True)
SCENARIOS = {
    "lock": (Party(), Party(owns_lease=False), Party(waits=False)),
    "semaphore": (Party(TWO), Party(TWO, waits=False), Party(TWO, waits=False, owns_lease=False)),
    "read-write lock": (Party(owns_lease=False), Party(READS), Party(READS, waits=False)),
}


@pytest.fixture(autouse=True)
def settings(monkeypatch, caplog):
    monkeypatch.setattr(hold_machine, "CONFLICTS_MAX", 2)  # two other contenders cause only two conflicts
    caplog.set_level("ERROR", "paxos_rsm")


@pytest.mark.slow
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_no_interleaving_of_three_contenders_breaks_an_invariant(scenario):
    """The exploration asserts the invariants. The number of states shows that it was not cut short."""
    assert explore_contenders(SCENARIOS[scenario], faults_max=short_or_long(1, 2)) > short_or_long(
        5_000, 50_000
    )


# ---- three callers: the real lock object and its owners, with holds that need no store ------------------------


class OfflineHold(HoldAttempt):
    def start(self, timeout_s=None, *, waits=True):
        self._machine.state = State.WAITING

    def release(self, *_):
        self.abandon()

    end_block = release

    def abandon(self):
        self._detach()
        self._machine.state = State.ENDED

    def is_overdue(self):
        return False


class OfflineLock(LockState):
    def new_hold(self, value):
        return OfflineHold(self.claim, value)


@dataclass(eq=False)
class Owned:
    """The truth about a block or a plain ``acquire``."""

    owner: int
    block: Block | None
    hold: HoldAttempt
    has_exited: bool = False

    @property
    def is_open_block(self):
        return bool(self.block and self.block.is_entered and not self.has_exited)


def is_counted(lock):
    """Releases without a token. Returns False if the caller may not release at all."""
    try:
        lock.release(this_caller(), None, None)
    except InvalidArgument as error:
        return "lost hold" in str(error)
    return True


class Callers:
    """Each method is a move of a caller. It uses the lock object as ``Lock`` does, and checks which holds end."""

    def __init__(self, claim):
        self.lock, self.contexts = OfflineLock(claim, False, None, "me"), [Context() for _ in range(3)]
        self.owned, self.last, self.releases_for_others = [], {}, 0
        self.has_replaced, self.targets, self.meant_by_others = False, {}, set()

    def moves(self, may_attempt):
        for who in range(min(len(self.last) + 1, 3)):  # callers without an attempt are alike
            blocks = [index for index, each in enumerate(self.owned) if each.is_open_block]
            own_blocks = [index for index in blocks if self.owned[index].owner == who]
            last = self.last.get(who)
            if last and last.hold._machine.state is State.WAITING:
                yield from (("is_admitted", who), ("fails", who))
                continue
            if last and last.hold.held:
                yield "loses", who
            elif may_attempt:
                yield "enters", who
                yield "acquires", who
            yield "releases", who
            yield from (("exits", who, index) for index in blocks)
            if not last or last.block or last.hold.is_released:  # otherwise an exit means its plain acquire
                yield from (("exits_by_hand", who, index) for index in own_blocks[-1:] or blocks)

    def play(self, name, who, *arguments):
        before = self.open_holds()
        allowed = self.contexts[who].run(getattr(self, name), who, *arguments) or set()
        for mine, hold in self.targets.values():
            assert self.contexts[who].run(mine.current) is hold, "rule 1: a target shows another hold"
        exited = {each.hold for each in self.owned if each.has_exited}
        assert before - self.open_holds() <= allowed | exited, (
            "rules 1 and 2: another caller's hold has ended"
        )
        if not any(each.is_open_block for each in self.owned):
            assert not exited & self.open_holds(), "rule 2: a hold stays after all blocks have exited"

    def open_holds(self):
        return {each.hold for each in self.owned if not each.hold.is_released}

    def enters(self, who):
        return self.acquires(who, Block())

    def acquires(self, who, block=None):
        self.has_replaced |= any(e.owner == who and not (e.block or e.hold.is_released) for e in self.owned)
        caller, hold = self.lock.attempt()
        self.lock.begin(caller, hold, block=block)
        lost = {each.hold for each in self.owned if each.owner == who and each.hold.loss}
        around = [each for each in self.owned if each.owner == who and each.is_open_block]
        if around and not block:  # a block ends what it has acquired again
            around[-1].hold, self.last[who] = hold, around[-1]
        else:
            self.last[who] = Owned(who, block, hold)
            self.owned.append(self.last[who])
        return lost

    def is_admitted(self, who):
        last = self.last[who]
        last.hold._machine.state, last.hold.was_admitted = State.HELD, True
        last.hold._notify(last.hold.on_admitted)
        if last.block:
            self.targets.setdefault(last, (self.lock.entered(last.block), last.hold))

    def fails(self, who):
        last = self.last[who]
        last.hold.abandon()
        if last.block and not last.block.is_entered:
            self.lock.drop(last.block)
        return {last.hold}

    def loses(self, who):
        hold = self.last[who].hold
        hold._machine.state, hold.loss = State.LOST, LeaseLost("expired")
        hold._notify(hold.on_lost)

    def releases(self, who):
        last = self.last.get(who)
        admitted = [each for each in self.owned if each.hold.was_admitted and not each.hold.is_released]
        plain = {each.hold for each in admitted if not each.block}
        if is_counted(self.lock) and last not in admitted:
            self.releases_for_others += 1
            self.meant_by_others |= plain
        if last in admitted:
            assert last.hold.is_released, "rule 1: release leaves the caller's hold"
            possible = (plain & self.meant_by_others) - {last.hold}  # a release cannot mean a later hold
            return {last.hold} | (possible if self.releases_for_others >= len(possible) else set())
        if last and not last.hold.was_admitted:
            return set()
        if len(plain) == 1 and not self.has_replaced:
            assert last or not plain & self.open_holds(), "rule 1: release leaves the only plain acquire"
            return plain
        return plain if self.releases_for_others >= len(plain) else set()

    def exits(self, who, index):
        (owned := self.owned[index]).has_exited = True
        self.lock.leave(owned.block, this_caller(), None)
        assert owned.hold.is_released, "rule 1: a block leaves its hold"

    def exits_by_hand(self, who, index):
        (owned := self.owned[index]).has_exited = True
        self.lock.leave(Block(), this_caller(), None)
        assert owned.hold.is_released or owned.owner != who, "rule 1: a block leaves its hold"

    def summary(self):
        facts = attrgetter("owner", "has_exited", "is_open_block", "hold._machine.state", "hold.was_admitted")
        holds = [(facts(each), not each.block, not each.hold.loss, each.hold.in_block) for each in self.owned]
        return (
            *holds,
            len(self.lock._blocks._blocks),
            self.lock._holds._is_contended,
            self.releases_for_others,
            self.has_replaced,
        )


def explore_callers(moves_max):
    """Returns the number of states. The objects cannot be copied, so each story is played from its start."""
    claim, seen = AsyncClient(["unused.example:2379"]).semaphore("l", 3)._state.claim, set()

    def played(story):
        callers = Callers(claim)
        try:
            for move in story:
                callers.play(*move)
        except AssertionError as error:
            error.add_note("\n".join(map(str, story)))
            raise
        return callers

    stories = [((), list(played(()).moves(may_attempt=True)))]
    for story, moves in stories:
        for longer in ((*story, move) for move in moves):
            callers = played(longer)
            if (summary := callers.summary()) not in seen:
                seen.add(summary)
                # The outcome of an attempt does not count as a move, and a story does not end with an attempt.
                if moves_left := moves_max - sum(name not in ("is_admitted", "fails") for name, *_ in longer):
                    stories.append((longer, list(callers.moves(may_attempt=moves_left > 1))))
    return len(seen)


@pytest.mark.slow
def test_no_interleaving_of_three_callers_ends_the_wrong_hold():
    """The exploration asserts the rules. The number of states shows that it was not cut short."""
    assert explore_callers(moves_max=short_or_long(4, 5)) > short_or_long(1_000, 10_000)


# ---- hand-overs: two callers acquire a shared lock object, and a job releases each hold once -------------------


class HandOvers:
    """A job is a child of the caller that has acquired, or a stranger. It releases with or without its token."""

    def __init__(self, claim):
        self.lock, self.contexts = OfflineLock(claim, False, None, "me"), [Context(), Context()]
        self.holds, self.working, self.lost = [], {}, set()
        self.refusals = self.cancelled = 0

    def moves(self):
        busy = {who for who, hold in self.holds if hold.held}
        if len(self.holds) < short_or_long(2, 3):
            yield from (("acquires", who) for who in range(2 if self.holds else 1) if who not in busy)
        for index in self.working:
            if self.holds[index][1].held:
                yield "loses", index
            yield from (("ends", index, way) for way in ("child", "stranger", "token"))

    def acquires(self, who):
        caller, hold = self.contexts[who].run(self.lock.attempt)
        self.lock.begin(caller, hold)
        hold._machine.state, hold.was_admitted, hold.token = State.HELD, True, len(self.holds) + 1
        hold._notify(hold.on_admitted)
        self.working[len(self.holds)] = caller, self.contexts[who].copy()
        self.holds.append((who, hold))

    def loses(self, index):
        _, hold = self.holds[index]
        self.lost.add(hold)
        hold._machine.state, hold.loss = State.LOST, LeaseLost("expired")
        hold._notify(hold.on_lost)

    def ends(self, index, way):
        (_, hold), (parent, context) = self.holds[index], self.working.pop(index)
        context.run(_lineage.set, (HoldCaller("job"), parent) if way == "child" else ())
        if way == "token":
            others = {each for _, each in self.holds if each.held} - {hold}
            self.lock.release(context.run(this_caller), None, hold.token)
            assert {each for _, each in self.holds if each.held} == others, "rule 1: a token is not exact"
        else:
            try:
                context.run(lambda: self.lock.release(this_caller(), None, None))
            except InvalidArgument as error:
                if "lost hold" not in str(error):
                    raise AssertionError("rule 1: a hand-over is refused") from error
                self.refusals += 1
        if way != "stranger" and hold not in self.unreleased():
            self.cancelled = self.refusals  # these jobs may have to release again, by token
        for number, (_, each) in enumerate(self.holds):
            assert number not in self.working or each.held or each in self.lost, (
                "a working job's hold has ended"
            )
        assert self.working or way == "token" or self.cancelled or not self.unreleased(), (
            "rule 2: a hold stays after all releases"
        )

    def unreleased(self):
        return {hold for _, hold in self.holds if hold.listed_in}


def explore_hand_overs():
    """Plays every story of a few holds. Returns the number of stories."""
    claim, stories = AsyncClient(["unused.example:2379"]).semaphore("l", 3)._state.claim, [()]
    for story in stories:
        jobs = HandOvers(claim)
        try:
            for name, *arguments in story:
                getattr(jobs, name)(*arguments)
        except AssertionError as error:
            error.add_note("\n".join(map(str, story)))
            raise
        stories += [(*story, move) for move in jobs.moves()]
    return len(stories)


@pytest.mark.slow
def test_no_interleaving_of_hand_overs_and_losses_ends_the_wrong_hold():
    assert explore_hand_overs() > short_or_long(100, 10_000)


# ---- planted bugs ---------------------------------------------------------------------------------------------

MACHINE = "client.coordination.hold_machine:HoldMachine._transition"
RULE = "store.locking.admission:Admission.admitted"
RELEASE = "client.coordination.owners:HoldOwners.to_release"
PLAIN = "client.coordination.owners:HoldOwners.begin"
REPLACE = "client.coordination.hold:HoldAttempt.replace"
EXIT = "client.coordination.owners:OpenBlocks.remove"
BUGS = [
    ("invariant 2", MACHINE, "return state, Action.REMOVE", "return State.ENDED, Action.FORGET"),
    ("invariant 2", MACHINE, "Event.CONFLICT | Event.FAILED: return State.LEAVING, Action.REMOVE",
     "Event.CONFLICT | Event.FAILED: return State.ENDED, Action.FORGET"),
    ("invariant 1", MACHINE, "return (State.LEAVING,)", "return State.LEAVING, Action.REMOVE"),
    ("rule 1", MACHINE, "Action.REPORT_LOSS, Action.REMOVE", "Action.REMOVE, Action.REPORT_LOSS"),
    ("rule 3", MACHINE, "Action.NEW_KEY, self._entry", "Action.NEW_KEY, Action.ENTER"),
    ("stuck", MACHINE, "return State.PAUSED, Action.PAUSE", "return (State.PAUSED,)"),
    ("too many holders", RULE, "islice(front, self.limit)", "islice(front, self.limit + 1)"),
    ("too many holders", RULE, "takewhile(", "filter("),
    ("another caller's hold", PLAIN, "attempts.blocks += (block,)", "hold.on_admitted.append(self._open.plain.add)"),
    ("another caller's hold", RELEASE, "ended := count.completed_by(release)", "ended := list(sets[0])"),
    ("working job", REPLACE, "if self.in_block", "if True"),
    ("another caller's hold", EXIT, "self._unknown_exits >= len(others)", "True"),
]  # fmt: skip


@pytest.mark.slow
@pytest.mark.parametrize(("violation", "at", "old", "new"), BUGS, ids=range(len(BUGS)))
def test_a_planted_bug_is_found(monkeypatch, violation, at, old, new):
    """Replaces ``old`` with ``new`` in the function ``at``. The exploration must then report ``violation``."""
    edit, function_of = Edit(at, old, new), attrgetter(at.partition(":")[2])
    changed = {"__name__": edit.module}
    exec(edit.applied_to(source_of(edit.module)), changed)
    real = function_of(importlib.import_module(edit.module))
    monkeypatch.setattr(real, "__code__", function_of(SimpleNamespace(**changed)).__code__)
    parties, faults_max = SCENARIOS["read-write lock"], 0 if at == RULE else 2
    explorers = dict.fromkeys((PLAIN, RELEASE, EXIT), lambda: explore_callers(4)) | {
        REPLACE: explore_hand_overs
    }
    with pytest.raises(AssertionError, match=violation):
        explorers.get(at, lambda: explore_contenders(parties, faults_max))()
