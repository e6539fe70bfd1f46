"""The catalogue: every kind of fault can be created and has goals."""

from paxos_rsm.testing.chaos.faults import INJECTORS
from paxos_rsm.testing.chaos.kinds import KINDS, Goal, kinds_for


def test_every_kind_has_its_fault_and_every_fault_its_kind():
    assert set(KINDS) == set(INJECTORS)
    left_out = set(KINDS) - {kind.name for kind in kinds_for(3)}
    assert left_out == {"quorum-loss", "constrained-election"}


def test_goals_in_words():
    assert str(Goal(median_ms=400, max_ms=2000)) == "median 400 ms, longest 2,000 ms"
    assert str(Goal(leader_changes_max=1)) == "at most 1 change of leader"
