"""The programs ``journal``, ``rollout`` and ``edits`` reach their situations, and their model notices broken rules."""

import pytest

from paxos_rsm.machines.upgrade import PauseStep
from paxos_rsm.testing.engine.runner import results
from tests.campaigns.programs.journal_service import FIRST, GATED, INCOMPATIBLE, LAST, JournalModel, Line
from tests.campaigns.worlds import planned

SITUATIONS = {
    *(f"a deadline under version {version}" for version in (FIRST, GATED, INCOMPATIBLE)),
    *(f"a retry across the upgrade to version {version}" for version in (GATED, INCOMPATIBLE)),
    *("a list of several pages", "a list during the pause", "a watch through both upgrades"),
    *("the pause", "a full stop that must succeed", "a refusal", "going back"),
    *("a full stop under load that must succeed", "old code that follows a paused leader"),
}
ROLLOUT_SITUATIONS = {
    *(f"a deadline under version {version}" for version in (FIRST, INCOMPATIBLE, LAST)),
    *(f"a retry across the upgrade to version {version}" for version in (INCOMPATIBLE, LAST)),
    *(f"the step {step.name}" for step in PauseStep),
    *("five members", "a learner", "three releases at once", "going back", "the way out"),
    *("a snapshot for a blocked member", "a warning without a leader", "a refusal"),
    *("going back after the new code has begun", "a member with abandoned code"),
}
EDIT_SITUATIONS = {"a late switch", "a pause that shares a slot with commands"}


@pytest.mark.slow
@pytest.mark.timeout(0)  # the simulator ends a program that hangs
@pytest.mark.parametrize(
    ("program", "situations"),
    [("journal", SITUATIONS), ("rollout", ROLLOUT_SITUATIONS), ("edits", EDIT_SITUATIONS)],
)
def test_a_few_seeds_reach_every_situation(program, situations):
    missing = set(situations)
    for run, result in results(*planned([program], range(1, 61), work_s=12, traced=True), jobs=1):
        assert result.failure is None, f"paxos-rsm sim {run.options}\n{result.failure}"
        missing -= {line.partition(" reached ")[2].strip() for line in result.trace}
        if not missing:
            break
    assert not missing


def executes(cluster_version=GATED, **fields):
    line = Line(**{"index": 1, "text": "b", "version": GATED, "time_ms": 20} | fields)
    return lambda model: model.executed(line, cluster_version)


@pytest.mark.parametrize(
    ("event", "rule"),
    [
        (executes(), None),
        (executes(text="a", is_reminder=True, time_ms=60), None),
        (executes(FIRST), "new code executes no old entry"),
        (executes(index=0), "all members execute the same"),
        (executes(index=2), "a member skips no line"),
        (executes(INCOMPATIBLE, version=INCOMPATIBLE), "a version needs all members"),
        (executes(FIRST, version=FIRST), "the version never goes back"),
        (executes(INCOMPATIBLE), "old code executes no new entry"),
        (executes(time_ms=9), "the time never goes back"),
        (executes(text="a", is_reminder=True, time_ms=5000), "the time is never early"),
        (executes(is_reminder=True), "a deadline fires once"),
        (executes(text="a", is_reminder=True, time_ms=59), "a deadline never fires early"),
        (executes(time_ms=60), "a deadline fires before the next command"),
        (executes(text="a"), "a command executes once"),
        (lambda model: model.answered("a", Line(index=1)), "a call gets the result of its only execution"),
        (lambda model: model.streamed(1, model.lines[0]), "a stream misses and repeats nothing"),
        (lambda model: model.listed(0, acknowledged_before=1), "a list has all earlier writes"),
    ],
)
def test_the_model_names_the_broken_rule(event, rule):
    errors = []
    model = JournalModel(errors.append)
    model.started, model.read_clocks_ms = {"n1": GATED, "n2": INCOMPATIBLE}, lambda: 1000
    model.send("a", remind_ms=50)
    model.send("b")
    executes(index=0, text="a", time_ms=10)(model)
    event(model)
    assert [str(each).partition(":")[0] for each in errors] == ([rule] if rule else [])
