"""Bugs in the gate, and in the conditions under which an effect applies."""

from functools import partial

from tests.mutants.mutant import Edit, Mutant

WithObjects = partial(Mutant, world=(("objects", True),))
APPLY = "objects.machine.object_machine:ObjectMachine.apply_if_fresh"
EXACT_STATE = "an effect applies only to the state and the time from which it was computed"

EFFECTS = (
    WithObjects(
        name="a-counter-as-version",
        at="objects.machine.object_machine:ObjectMachine.compute",
        old="journal, base = self._journal, self.state_version",
        new="journal, base = self._journal, self.state_version\nversion = 0, 0, base[2] + 1",
        rule=EXACT_STATE,
        why="the second effect of a deposed leader fits the state after the first effect of its successor",
    ),
    WithObjects(
        name="a-conflict-is-a-result",
        at="objects.machine.with_objects:StoreWithObjects._call",
        old="return machine.apply_if_fresh(effect, at)",
        new='return machine.apply_if_fresh(effect, at) or (refusal("conflict") if effect else None)',
        rule="a stale effect uses up no sequence number",
        why="later commands of a session overtake a call that its client must repeat",
    ),
    WithObjects(
        name="the-clock-overtakes-a-call",
        at="core.replica.gate:Gate._admit_timeouts",
        old="self._time_ms, self._is_notice_due = max(self._time_ms, timeouts[0].armed), True",
        new="self._passed.append(timeouts_frame(timeouts))",
        also=(Edit(APPLY, "or time_ms != self._journal.time_ms", ""),),
        rule=EXACT_STATE,
        why="a call takes effect at an earlier time than one that queries have seen",
    ),
    WithObjects(
        name="the-time-is-no-condition",
        at=APPLY,
        old="or time_ms != self._journal.time_ms",
        new="",
        rule=EXACT_STATE,
        why="the effect of a deposed leader applies after its successor has logged a later time",
    ),
    WithObjects(
        name="an-answer-without-changes-is-unconditional",
        at=APPLY,
        old="if base != self.state_version",
        new="""
            if not DECODE_EFFECT(effect).patches and base != self.state_version:
                return DECODE_EFFECT(effect).answer
            if base != self.state_version
        """,
        rule="results come only from applied state",
        why="a leader answers with an exception that it has computed from another state",
    ),
    WithObjects(
        name="sessions-repeat-stale-frames",
        at="core.replica.gate:Gate._end_round",
        old="[held for held in self._round if self._must_repeat(held.frame)] +",
        new="",
        also=(
            Edit(
                "core.replica.replica:Replica.apply",
                "applied(outcome)",
                """
                from paxos_rsm.machines.frames import Gap
                if type(outcome) is Stale and outcome.session:
                    next_seq = self.machine.session(outcome.session).last_seq + 1
                    applied(Gap(outcome.session, next_seq, next_seq))
                applied(outcome)
                """,
            ),
        ),
        rule="liveness",
        why="a session at the leader ignores a second gap, and then waits forever",
    ),
)
