"""For every rule of the contract, a machine that breaks it is found. Correct machines pass."""

from random import Random

import pytest

from paxos_rsm.machines.base import Position
from paxos_rsm.testing.breach import ADVICE, Breach
from paxos_rsm.testing.simulating.contract.bad_input import bad_input
from paxos_rsm.testing.simulating.contract.case import Case, LoggedCommand
from paxos_rsm.testing.simulating.contract.contract import Contract
from paxos_rsm.testing.simulating.contract.shrinking import fewest
from paxos_rsm.testing.value_text import short
from tests.unit.testing import broken_machines as broken

DRAWN = 120


def drawn(seed=0):
    """Returns a case with random commands, two for each slot."""
    rnd, names = Random(seed), broken.Names()
    commands = [
        LoggedCommand(Position(1 + number // 2, number % 2), names.command(rnd, 1, number))
        for number in range(DRAWN)
    ]
    return Case(commands, [b"x", b"y", b"unknown"])


BREACHES = [
    (broken.ForgetsOrder, "a restored machine is another"),
    (broken.RaisesOnBadInput, "apply raised"),
    (broken.RaisesAtOnce, "apply raised"),
    (broken.AsksTheDate, "depends on the clock"),
    (broken.AsksTheTime, "not deterministic"),
    (broken.DrawsLots, "not deterministic"),
    (broken.UsesIdentity, "not deterministic"),
    (broken.SharesClassAttribute, "machines share state"),
    (broken.SharesDefault, "machines share state"),
    (broken.SharesGlobal, "machines share state"),
    (broken.QueryChanges, "query changed the state"),
    (broken.QueryRaises, "query raised"),
    (broken.ResultIsText, "a result is not bytes"),
    (broken.ResultIsNone, "a result is not bytes"),
    (broken.QueryIsNumber, "a result is not bytes"),
    (broken.DigestOfOrder, "a restored machine is another"),
    (broken.DigestOfCounter, "digest is not stable"),
    (broken.DigestTellsNothing, "digest tells nothing"),
    (broken.SnapshotLosesState, "a restored machine is another"),
    (broken.SnapshotOfLiveState, "snapshot is no view"),
    (broken.SnapshotForgetsEmpty, "a restored machine is another"),
    (broken.SnapshotClears, "snapshot changed the state"),
    (broken.RestoreMerges, "restore does not replace"),
    (broken.RestoreRaises, "restore raised"),
    (broken.SlicesOfText, "a result is not bytes"),
    (broken.SnapshotRaises, "snapshot raised"),
    (broken.BatchDiffers, "apply_batch is not apply"),
    (broken.BatchTooShort, "apply_batch is not apply"),
]


def run(make):
    """Checks a machine class against the contract with three random cases. Raises Breach if it fails."""
    contract = Contract(make)
    for seed in range(3):
        contract.check(drawn(seed), seed)
    contract.check_digests()
    return contract


@pytest.mark.parametrize(("make", "check"), BREACHES, ids=lambda each: getattr(each, "__name__", ""))
def test_a_broken_machine_is_found_and_named(make, check):
    with pytest.raises(Breach) as found:
        run(make)
    assert found.value.check == check
    assert found.value.advice == ADVICE[check]
    assert found.value.detail


def test_every_clause_has_its_broken_machine():
    in_other_processes = {"depends on PYTHONHASHSEED", "depends on the process"}
    # See test_optional_checks.py and test_on_disk.py.
    in_other_tests = {"a timer never expires", "a query is not woken"}
    assert set(ADVICE) == {check for _, check in BREACHES} | in_other_processes | in_other_tests


@pytest.mark.parametrize("make", [broken.Right, broken.RightInBatches, broken.SnapshotByGenerator])
def test_a_right_machine_passes(make):
    contract = run(make)
    assert contract.counts["commands checked alone"] == 3 * DRAWN
    assert contract.counts["snapshots restored"] >= 40
    assert contract.counts["queries"] >= 40
    assert contract.counts["bad inputs"] >= 60
    assert contract.shared() == []


def test_shared_state_is_named():
    with pytest.raises(Breach, match=r"the class attribute SharesClassAttribute\.taken changed"):
        run(broken.SharesClassAttribute)
    with pytest.raises(Breach, match=r"the global TICKETS of .*broken_machines changed"):
        run(broken.SharesGlobal)


def test_a_breach_names_the_line_at_which_the_machine_raised():
    with pytest.raises(
        Breach, match=r"KeyError: 'nobody' \(broken_machines\.py, line \d+\) on the command b'take"
    ):
        run(broken.RaisesAtOnce)


def test_a_failing_case_is_minimized_to_two_commands_with_the_same_breach():
    contract, case = Contract(broken.SnapshotLosesState), drawn()
    with pytest.raises(Breach) as found:
        contract.check(case)
    fewer, again = contract.fewest(case, 0, found.value)
    assert again.check == found.value.check
    assert again.during == found.value.during
    assert len(fewer.commands) == 2
    with pytest.raises(Breach):
        contract.check(fewer)


def test_fewest_leaves_only_what_is_needed():
    commands = [LoggedCommand(Position(n, 0), b"%d" % n) for n in range(100)]
    kept = fewest(commands, lambda left: {commands[17], commands[61]} <= set(left))
    assert kept == [commands[17], commands[61]]
    assert fewest(commands, lambda left: True) == []
    assert fewest([], lambda left: True) == []


def test_bad_input_is_derived_from_valid_commands_and_repeatable():
    commands = [LoggedCommand(Position(1, 0), b"add x anna")]
    found = bad_input(Random(1), commands)
    assert b"" in found
    assert b"add x annaadd x anna" in found
    assert found == bad_input(Random(1), commands)
    assert bad_input(Random(1), [])


def test_a_machine_without_commands_is_checked_for_bad_input():
    with pytest.raises(Breach, match="apply raised"):
        Contract(broken.RaisesOnBadInput).check(Case([]))


def test_long_values_are_shortened():
    assert short(b"x") == "b'x'"
    assert len(short(b"x" * 1_000)) <= 120
