"""Parts of a run. tests/integration/cli/test_chaos.py has whole runs with real servers."""

import tempfile

import pytest

from paxos_rsm.testing.chaos import run as module
from paxos_rsm.testing.chaos.observer import Observer
from paxos_rsm.testing.chaos.plan import draw_plan
from paxos_rsm.testing.chaos.recorder import RunRecorder
from paxos_rsm.testing.chaos.run import ChaosSettings, measured, run_chaos
from paxos_rsm.testing.local.errors import LocalClusterError
from tests.unit.testing.chaos.samples import occurrences


def settings(out, **other):
    """Returns the settings of a short run with three servers that writes to ``out``."""
    return ChaosSettings(draw_plan(1, servers=3, minutes=0.5), out, "paxos-rsm chaos", **other)


class Failing:
    """A cluster that does not start."""

    def __init__(self, directory, error):
        self.closed = False
        self._directory, self._error = directory, error

    def start(self, timeout_s):
        (self._directory / "n1.log").write_text("why it did not start")
        raise self._error

    def close(self):
        self.closed = True


@pytest.mark.parametrize(
    "error", [LocalClusterError("no leader"), KeyboardInterrupt()], ids=["error", "ctrl-c"]
)
def test_a_failed_start_closes_the_cluster_and_keeps_only_the_logs(tmp_path, monkeypatch, error):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    clusters = []

    def cluster(_, directory, bank):
        clusters.append(Failing(directory, error))
        return clusters[0]

    monkeypatch.setattr(module, "new_cluster", cluster)
    with pytest.raises(type(error)):
        run_chaos(settings(tmp_path / "out"))
    assert clusters[0].closed
    assert (tmp_path / "out" / "n1.log").read_text() == "why it did not start"
    assert [each.name for each in tmp_path.iterdir()] == ["out"]


def test_gaps_leader_changes_and_stalls_are_attributed_to_their_fault(tmp_path):
    """A fault's window lasts until 5 s after its end. All times are in milliseconds."""
    found = occurrences(2)  # at 10 to 12 s and at 20 to 22 s
    with RunRecorder(tmp_path) as recorder:
        recorder.acknowledged_ms.extend(range(0, 10_000, 10))
        recorder.acknowledged_ms.extend(range(10_400, 14_000, 10))
        recorder.acknowledged_ms.extend(range(14_900, 30_000, 10))
        observer = Observer({}, recorder)
        observer.leader_changes = [10_300.0, 21_000.0, 29_000.0]
        observer.stalls = [(14_500.0, 44.0)]
        first, second = measured(list(reversed(found)), recorder, observer, 26_000.0)
    assert first.gap_ms == 910.0  # from 13,990 to 14,900
    assert first.held_gap_ms == 410.0  # from 9,990 to 10,400, which began before the fault ended
    assert (first.leader_changes, first.stall_ms, first.window_end_ms) == (1, 44.0, 17_000.0)
    assert second.gap_ms == 10.0
    assert second.leader_changes == 1
    assert second.window_end_ms == 26_000.0  # the end of the run


def test_a_window_ends_where_the_next_fault_begins(tmp_path):
    first, second = occurrences(2)
    second.begin_ms, second.end_ms = 14_000.0, 15_000.0
    with RunRecorder(tmp_path) as recorder:
        (early, _) = measured([first, second], recorder, Observer({}, recorder), 60_000.0)
    assert early.window_end_ms == 14_000.0
