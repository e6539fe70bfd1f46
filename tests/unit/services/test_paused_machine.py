"""What a pause in the log does to a service and to the chain of digests, without a server."""

from random import Random

import pytest

from paxos_rsm.errors import MachineFailed
from paxos_rsm.machines.frames import Frame
from paxos_rsm.machines.pausing import logged_terms_of, member_code_of
from paxos_rsm.machines.sessions import FRAME_INDEX_BITS, SessionMachine
from paxos_rsm.machines.upgrade import ServicePhase
from paxos_rsm.net.paused import NOT_EXECUTED_YET
from paxos_rsm.services.messages.calls import STARTING
from paxos_rsm.slot_log.codec.frames import commands_frame, decode_frame, register_frame, timeouts_frame
from paxos_rsm.v1.servicer_pb2 import ServiceTerms
from tests.support.till import (
    ADD,
    AT,
    GET,
    Till,
    add,
    call_of,
    logged_terms,
    notice_of,
    noticed,
    outcome,
    restored,
)


class Ticking(Till):
    def next_deadline_ms(self):
        return 50 if self.cents < 100 else None

    def on_deadline(self, at):
        self.cents += 100


class Converting(Ticking):
    code_version = oldest_compatible_version = 2

    def load(self, state):
        self.cents = int(state) * (10 if self.cluster_version < 2 else 1)


def pause(machine):
    machine.time_out([logged_terms_of(machine).pausing_timeout()], AT)
    return machine


def old_machine():
    machine = noticed(Ticking())
    add(machine, 5, key="before")
    return machine


def test_clients_know_the_result_of_a_paused_command():
    assert NOT_EXECUTED_YET == STARTING


@pytest.mark.parametrize(("cls", "cents"), [(Ticking, 5), (Converting, 50)])
def test_no_entry_changes_a_paused_state_whatever_the_code(cls, cents):
    old = pause(old_machine())
    machine = restored(cls(), old)
    assert machine.apply(call_of(ADD, "during", cents=1), AT) == STARTING
    machine.time_out(notice_of(old, time_ms=1000), AT)
    assert machine.take_timers() == ()
    assert outcome(machine.query(call_of(GET))) == cents
    assert b"".join(machine.snapshot()) == b"".join(old.snapshot())


def test_a_resumption_returns_to_the_phase_before_the_pause():
    old = pause(old_machine())
    new = restored(Converting(), old)
    for machine in (old, new):
        add(machine, 1, key="during")
        machine.time_out([logged_terms_of(machine).resuming_timeout()], AT)
    assert (add(old, 1, key="during"), add(old, 5, key="before"), len(old.take_timers())) == (6, 5, 1)
    with pytest.raises(MachineFailed, match="oldest_compatible_version"):
        add(new)


def test_new_terms_end_the_pause_and_late_switches_leave_them_alone():
    new = restored(Converting(), pause(old_machine()))
    terms = logged_terms_of(new)
    late_pause, late_resumption = terms.pausing_timeout(), terms.resuming_timeout()
    noticed(new, time_ms=60)
    new.time_out([late_pause], AT)
    assert add(new, 1) == 151
    pause(pause(new)).time_out([late_resumption], AT)
    assert terms.is_paused


def test_the_format_of_a_pause_has_one_field_so_that_earlier_releases_stop_at_it():
    machine = old_machine()
    running = logged_terms(machine)
    terms = logged_terms_of(machine)
    assert terms.pausing_timeout().form == logged_terms(pause(machine))
    assert terms.pausing_timeout().form[0] >> 3 == 7
    assert terms.resuming_timeout().form[0] >> 3 == 8
    assert ServiceTerms.FromString(terms.pausing_timeout().form) == ServiceTerms(paused=running)
    assert ServiceTerms.FromString(terms.resuming_timeout().form) == ServiceTerms(resumed=running)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(20))
def test_a_slot_is_allowed_exactly_if_new_code_can_apply_it(seed):
    draw, old = Random(seed), old_machine()
    terms = logged_terms_of(old)
    frames = [
        Frame(timeouts=[terms.pausing_timeout()]),
        Frame(timeouts=[terms.resuming_timeout()]),
        Frame(timeouts=notice_of(old)),
        Frame(timeouts=notice_of(Converting(), lowest=1)),
        Frame(timeouts=notice_of(restored(Converting(), old))),
        Frame(session=1, first_seq=1, commands=[call_of(ADD)]),
        Frame(session=1),
    ]
    for _ in range(20):
        new = draw.choice([Converting(), restored(Converting(), old), pause(restored(Converting(), old))])
        slot = draw.choices(frames, k=draw.randint(1, 4))
        is_allowed = logged_terms_of(new).predict(slot, member_code_of(new)).phase is not ServicePhase.BLOCKED
        try:
            for frame in slot:
                if frame.timeouts:
                    new.time_out(frame.timeouts, AT)
                for command in frame.commands:
                    new.apply(command, AT)
        except MachineFailed:
            assert not is_allowed, slot
        else:
            assert is_allowed, slot


def with_running_digest(cls):
    return type("Checked", (cls,), {"running_digest": lambda self: b"%d" % self.cents})


class Log:
    """Applies the same slots to several members, with a digest at every second slot."""

    def __init__(self, cls):
        self.members = [SessionMachine(machine := cls(), decode_frame, digest_slots=2)]
        self.terms, self._seq = logged_terms_of(machine), 0
        self.append(register_frame(1, 1000), timeouts_frame(notice_of(machine)))
        self.command()

    def join(self, cls):
        member = SessionMachine(machine := cls(), decode_frame, digest_slots=2)
        member.restore(self.members[0].snapshot())
        self.members.append(member)
        return machine

    def append(self, *frames):
        for member in self.members:
            member.apply_slot(member.applied_slot + 1, frames)

    def command(self):
        self._seq += 1
        self.append(commands_frame(1 << FRAME_INDEX_BITS, self._seq, 1, [call_of(ADD, cents=1)], None))

    def latest_digests(self):
        return {member.digests()[-1] for member in self.members}


@pytest.mark.parametrize("old", [Ticking, with_running_digest(Ticking)])
@pytest.mark.parametrize("new", [Converting, with_running_digest(Converting)])
def test_members_agree_on_the_chain_through_a_pause_whichever_code_has_a_running_digest(old, new):
    log = Log(old)
    log.append(timeouts_frame([log.terms.pausing_timeout()]))
    log.join(new)
    for _ in range(4):
        log.command()
        assert len(log.latest_digests()) == 1
    last = log.join(new)
    del log.members[0]
    log.append(timeouts_frame(notice_of(last)))
    log.command()
    log.command()
    [(slot, _)] = log.latest_digests()
    assert (slot, last.cents) == (10, 12)


@pytest.mark.parametrize("new", [Converting, with_running_digest(Converting)])
def test_new_code_reports_no_digest_under_running_terms(new):
    log = Log(with_running_digest(Ticking))
    log.join(new)
    log.append()
    log.append()
    assert [member.digests()[-1][0] for member in log.members] == [4, 2]


def test_a_member_that_has_lost_its_chain_compares_results_again_once_its_terms_begin():
    log = Log(Ticking)
    log.join(Converting)
    log.append()
    log.append(timeouts_frame([log.terms.pausing_timeout()]))
    last = log.join(Converting)
    del log.members[0]
    log.append(timeouts_frame(notice_of(last)))
    log.command()
    [(slot, _)] = log.latest_digests()
    assert slot == 6


class Counting(Till):
    """Its running digest covers only the changes since the last call, so its dump has those."""

    changes = 0

    def Add(self, request, context):
        self.changes += 1
        return super().Add(request, context)

    def running_digest(self):
        changes, self.changes = self.changes, 0
        return b"%d" % changes

    def dump(self):
        return b"%d %d" % (self.cents, self.changes)

    def load(self, state):
        self.cents, self.changes = map(int, state.split())


def test_an_unknown_chain_does_not_restart_during_a_pause(monkeypatch):
    """One new member has missed a call of ``running_digest``, so its next one covers more changes."""
    monkeypatch.setattr("paxos_rsm.machines.sessions.CHAIN_SLOTS", 6)
    new = type("New", (Counting,), {"code_version": 2, "oldest_compatible_version": 2})
    log = Log(Counting)
    log.command()
    log.join(new)
    log.append()
    log.append(timeouts_frame([log.terms.pausing_timeout()]))
    last = log.join(new)
    log.append()
    del log.members[0]
    log.append(timeouts_frame(notice_of(last)))
    for _ in range(7):
        log.command()
    first, second = (dict(member.digests()) for member in log.members)
    compared = first.keys() & second.keys()
    assert 14 in compared
    assert [slot for slot in compared if first[slot] != second[slot]] == []
