"""Bugs in the gate, in the executor's copy, and in the way that effects and forms apply."""

from functools import partial

from tests.campaigns.mutants.mutant import Edit, Mutant

WithObjects = partial(Mutant, world=(("objects", True),))
APPLY = "objects.machine.object_machine:ObjectMachine.apply_if_fresh"
EXACT_STATE = "an effect applies only to the state and the time from which it was computed"
EQUAL_COPY = "when a round begins, the executor's copy equals the applied state"
FROM_THE_LOG = "all state comes from the log, and a deployment raises no alarm"
BOUNDED = "work is bounded, and no session starves another"
QUARANTINE = "an object cannot stop the store"
PATCH = "objects.machine.object_machine:ObjectMachine._patch_or_undo"
JOBS_OF = "objects.machine.with_objects:StoreWithObjects._jobs_of"
GATE_TESTS = "tests/unit/objects/hosting/test_gate.py"
QUARANTINE_TESTS = "tests/unit/objects/machine/test_quarantine.py"

EFFECTS = (
    WithObjects(
        name="a-counter-as-version",
        at="objects.machine.object_machine:ObjectMachine.compute",
        old="journal, base = stored.journal, stored.state_version",
        new="journal, base = stored.journal, stored.state_version\nversion = 0, 0, base[2] + 1",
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
        at="objects.hosting.gate:Gate._admit_timeouts",
        old="self._time_ms, self._is_notice_due = max(self._time_ms, timeouts[0].armed), True",
        new="self._passed.append(timeouts_frame(timeouts))",
        also=(Edit(APPLY, "or time_ms != stored.journal.time_ms", ""),),
        rule=EXACT_STATE,
        why="a call takes effect at an earlier time than one that queries have seen",
    ),
    WithObjects(
        name="the-time-is-no-condition",
        at=APPLY,
        old="or time_ms != stored.journal.time_ms",
        new="",
        rule=EXACT_STATE,
        why="the effect of a deposed leader applies after its successor has logged a later time",
    ),
    WithObjects(
        name="an-answer-without-changes-is-unconditional",
        at=APPLY,
        old="if base != stored.state_version",
        new="""
            if not DECODE_EFFECT(effect).patches and base != stored.state_version:
                return DECODE_EFFECT(effect).answer
            if base != stored.state_version
        """,
        rule="results come only from applied state",
        why="a leader answers with an exception that it has computed from another state",
    ),
    Mutant(
        name="the-gate-drops-stale-commands",
        at="objects.hosting.gate:Gate._end_round",
        old="share.work if session in self._stale else ()",
        new="()",
        tests=(GATE_TESTS,),
        rule="liveness",
        why="a session at the leader waits for its next keepalive, and then resends all of its frames",
    ),
    WithObjects(
        name="the-copy-keeps-its-rounds",
        at="objects.machine.executor:Speculation.run",
        old="undo=True",
        new="undo=False",
        world=(("objects", True), ("embedded", False)),
        rule=EQUAL_COPY,
        why="the copy has the changes of calls that the log has not applied",
    ),
    WithObjects(
        name="the-copy-misses-a-second-call",
        at=APPLY,
        old="if stored.uncopied is not None:",
        new="if stored.uncopied is not None and base != version:",
        rule=EQUAL_COPY,
        why="the calls of a transaction share a version, so only the content shows that one of them is lost",
    ),
    WithObjects(
        name="the-copy-gets-a-failed-transaction",
        at=APPLY,
        old="stored.journal.record(stored.uncopied.pop)",
        new="pass",
        rule=EQUAL_COPY,
        why="the copy applies the first calls of a transaction that the servers have undone",
    ),
    WithObjects(
        name="the-copy-outlives-a-form",
        at="objects.machine.copies:CopyFeed.is_outdated",
        old="machine.stored.uncopied is None",
        new="False",
        rule=EQUAL_COPY,
        why="a new form changes the state without an effect",
    ),
    WithObjects(
        name="large-initial-values-are-not-logged",
        at="objects.machine.form_notices:_initial_values",
        old="for name, value in values.items()",
        new="for name, value in values.items() if sum(map(len, rules.shapes[name].parts(value))) < 1_000",
        rule=FROM_THE_LOG,
        why="each server keeps the random value that it has computed itself",
    ),
    WithObjects(
        name="a-retired-dict-changes-the-digest",
        at="objects.state.containers:TrackedDict.apply_step",
        old="is_applied=True",
        new="is_applied=False",
        rule=FROM_THE_LOG,
        why="a server that was rolled back does not hash the new keys, and so counts as corrupt",
    ),
    Mutant(
        name="stale-work-follows-transactions-again",
        at="objects.hosting.gate:Gate._end_round",
        old="each.repeats + 1",
        new="0",
        tests=(GATE_TESTS,),
        rule=BOUNDED,
        why="each transaction that the store refuses makes the calls behind it run again",
    ),
    WithObjects(
        name="a-round-logs-commands-that-it-has-not-reached",
        at="objects.hosting.gate:Gate._propose",
        old="share.work[: len(own_effects)]",
        new="share.work if session else share.work[: len(own_effects)]",
        rule=BOUNDED,
        why="the end of a long queue is logged again in every round",
    ),
    Mutant(
        name="conditions-ignore-the-writes-of-their-round",
        at=JOBS_OF,
        old="if not forecast.knows_conditions(txn):",
        new="if False:",
        tests=(GATE_TESTS,),
        rule=BOUNDED,
        why="a duplicate idempotency key makes the rest of its round stale",
    ),
    Mutant(
        name="sessions-take-no-turns",
        at="objects.hosting.gate:Gate._propose",
        old="self.deferred_sessions[session] = self.deferred_sessions.pop(session)",
        new="pass",
        tests=(GATE_TESTS,),
        rule=BOUNDED,
        why="the calls of other clients wait until an importer has finished",
    ),
    Mutant(
        name="a-bad-effect-stops-the-server",
        at=PATCH,
        old="is_fatal(error)",
        new="True",
        tests=(QUARANTINE_TESTS,),
        rule=QUARANTINE,
        why="all servers stop at the same slot, also after each restart",
    ),
    Mutant(
        name="half-of-a-bad-effect-stays",
        at=PATCH,
        old="self.end(mark, undo=True)",
        new="pass",
        tests=(QUARANTINE_TESTS,),
        rule=QUARANTINE,
        why="the dump shows a state that no command has left",
    ),
    Mutant(
        name="a-snapshot-ends-the-quarantine",
        at="objects.machine.snapshots:ObjectSnapshots.restore",
        old="stored.quarantine.slots = quarantined",
        new="pass",
        tests=(QUARANTINE_TESTS,),
        rule=QUARANTINE,
        why="a restarted server answers from a state that lacks later calls",
    ),
    Mutant(
        name="a-snapshot-drops-missed-effects",
        at="objects.machine.snapshots:ObjectSnapshots._header",
        old="[*effects]",
        new="[]",
        tests=(QUARANTINE_TESTS,),
        rule=QUARANTINE,
        why="acknowledged calls are gone when the bug in the class is fixed",
    ),
)
