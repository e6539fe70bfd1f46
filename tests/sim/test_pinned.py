"""Plays pinned runs again, which once failed and must pass now. See pinned/README.md."""

from pathlib import Path

import pytest

from paxos_rsm.testing.checks.workload import KvWorkload
from paxos_rsm.testing.engine.failure import Broken
from paxos_rsm.testing.protocol_sim.member_run import MemberRun, pin
from tests.support.pins import read_pin

PINNED = Path(__file__).parent / "pinned"


def failures(directory):
    """Returns the failures of the pinned runs in a directory."""
    told = []
    for path in sorted(directory.glob("*.json")):
        pinned = read_pin(path)
        failure = pinned.simulate().failure
        if failure is not None:
            told.append(f"{path.name}: {failure}\n  repeat it with: paxos-rsm sim {pinned.options} --trace")
    return told


@pytest.mark.slow
@pytest.mark.skipif(not any(PINNED.glob("*.json")), reason="no seed is pinned")
def test_all_pinned_runs_pass():
    told = failures(PINNED)
    assert not told, "\n" + "\n".join(told)


def test_a_failing_run_is_reported_with_the_command_that_repeats_it(tmp_path, monkeypatch):
    def executed(workload, command, result):
        raise Broken("11", "a planted bug")

    pinned = MemberRun(3, 200, {"loss": 0.0, "fifo": True})
    with monkeypatch.context() as planted:
        planted.setattr(KvWorkload, "executed", executed)
        failure = pinned.simulate().failure
        assert failure is not None
        pin(tmp_path, pinned, failure)
        (told,) = failures(tmp_path)
        assert "seed_3_11.json: rule 11: a planted bug" in told
        assert "paxos-rsm sim --seed 3 --events 200 --set loss=0.0 --set fifo=true --trace" in told
    assert failures(tmp_path) == []
