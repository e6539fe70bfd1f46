"""Marks that the simulator adds to states (a nonzero ``flaw`` means corrupted), and checks of verdicts on states."""

import pytest

from paxos_rsm.machines.base import Position
from paxos_rsm.machines.sessions import SessionMachine
from paxos_rsm.slot_log.codec.frames import decode_frame
from paxos_rsm.slot_log.replica.checks.comparison import Difference, StateVerdict
from paxos_rsm.store.codec import encode_command
from paxos_rsm.store.machine.types import Put
from paxos_rsm.testing.checks.executions import Executions, WatchedMachine
from paxos_rsm.testing.checks.marks import Flaws, Marks
from paxos_rsm.testing.checks.workload import KvWorkload
from tests.unit.testing.protocol_sim.helpers import broken

VOTERS = frozenset({1, 2, 3})


class TestMarks:
    @pytest.mark.parametrize("cut", [1, 3, 8, 100])
    def test_marks_survive_a_snapshot_with_any_chunk_size(self, cut):
        marks = Marks(7)
        marks.flaw = 5
        data = b"".join(marks.prepend_to([b"state", b"", b"!"]))
        marks.flaw = 0
        other = Marks()
        rest = other.strip_from(data[at : at + cut] for at in range(0, len(data), cut))
        assert b"".join(rest) == b"state!"
        assert (other.beginning, other.flaw) == (7, 5)

    def test_stripping_the_marks_returns_the_original_slices(self):
        original = [b"one", b"", b"two"]
        assert list(Marks().strip_from(Marks(1).prepend_to(original))) == original

    def test_closing_a_marked_snapshot_closes_its_slices(self):
        class Slices(list[bytes]):
            closed = 0

            def close(self):
                self.closed += 1

        slices = Slices([b"a"])
        marked = Marks().prepend_to(slices)
        next(marked)
        marked.close()
        assert slices.closed
        Marks().prepend_to([b"a"]).close()

    def machine(self, marks):
        """Returns a watched key-value store with these marks."""
        workload = KvWorkload()
        return WatchedMachine(1, workload.machine(), Executions(workload), marks)

    def test_a_flaw_changes_the_running_digest_but_not_the_full_digest(self):
        plain, right, wrong = self.machine(None), self.machine(Marks()), self.machine(Marks())
        wrong.marks.flaw = 3
        for machine in (plain, right, wrong):
            machine.machine.apply(encode_command(Put(b"k", b"v")), Position(1, 0))
        assert wrong.digest() == right.digest() != plain.digest()
        assert len({machine.running_digest() for machine in (right, wrong)}) == 2

    def test_restoring_a_snapshot_copies_its_marks(self):
        wrong, other = self.machine(Marks(7)), self.machine(Marks())
        wrong.marks.flaw = 3
        other.restore(wrong.snapshot())
        assert (other.marks.beginning, other.marks.flaw) == (7, 3)
        assert other.digest() == wrong.digest()


def difference(verdict, *others):
    """Returns a server's verdict after it compared its state with these other servers."""
    return Difference(verdict, others, 16, 8)


class TestJudging:
    """``note(server, flaw)`` corrupts a state, or repairs it with 0. ``check_verdict`` judges one server."""

    def test_a_difference_without_any_corruption_is_reported(self):
        flaws = Flaws()
        flaws.check_verdict(1, difference(StateVerdict.EQUAL), VOTERS)
        for verdict in (StateVerdict.MINORITY, StateVerdict.MAJORITY, StateVerdict.UNDECIDED):
            with broken("7", "finds different states, but none was ever corrupted"):
                flaws.check_verdict(1, difference(verdict, 2), VOTERS)

    def test_a_healthy_server_that_considers_itself_wrong_is_reported(self):
        flaws = Flaws()
        flaws.note(2, 5)
        flaws.check_verdict(2, difference(StateVerdict.MINORITY, 1, 3), VOTERS)
        with broken("7", "considers its state wrong, but it is right"):
            flaws.check_verdict(1, difference(StateVerdict.MINORITY, 2), VOTERS)

    def test_blaming_a_server_that_was_never_corrupted_is_reported(self):
        flaws = Flaws()
        flaws.note(2, 5)
        flaws.note(2, 0)
        flaws.check_verdict(1, difference(StateVerdict.MAJORITY, 2), VOTERS)
        flaws.check_verdict(1, difference(StateVerdict.UNDECIDED, 2), VOTERS)
        with broken("7", "considers states wrong that are right"):
            flaws.check_verdict(1, difference(StateVerdict.MAJORITY, 2, 3), VOTERS)

    def test_a_flaw_that_spread_to_a_majority_may_outvote_a_server(self):
        flaws = Flaws()
        flaws.note(2, 5)
        flaws.note(1, 6)
        assert not flaws.have_spread(VOTERS)
        flaws.note(3, 5)
        assert flaws.have_spread(VOTERS)
        flaws.check_verdict(1, difference(StateVerdict.MINORITY, 2, 3), VOTERS)


def test_a_generator_snapshot_shows_the_state_when_it_was_requested():
    class Counting:
        count = 0

        def apply(self, command, at):
            self.count += 1
            return b""

        def query(self, request):
            return b""

        def snapshot(self):
            yield b"%d" % self.count

        def restore(self, chunks):
            self.count = int(b"".join(chunks))

        def digest(self):
            return b"%d" % self.count

    machine = Counting()
    view = SessionMachine(WatchedMachine(1, machine, Executions(KvWorkload())), decode_frame).snapshot()
    machine.apply(b"", Position(1, 0))
    SessionMachine(machine, decode_frame).restore(view)
    assert machine.count == 0
