"""A run of members can be pinned, and everything that makes it smaller exists."""

import json

import pytest

from paxos_rsm._version import __version__
from paxos_rsm.errors import ConfigError
from paxos_rsm.sim.failure import SimFailure
from paxos_rsm.sim.member_run import QUIET, MemberRun, pin, read_pin
from paxos_rsm.sim.simulation import Simulation, run_seed


def test_what_is_kept_is_read_back(tmp_path):
    pinned = MemberRun(4711, 321, {"crash": 0.0, "servers": 5, "fifo": True})
    path = pin(tmp_path / "new" / "pinned", pinned, SimFailure("7", "rule 7: a hole", 12, 3))
    assert path == tmp_path / "new" / "pinned" / "seed_4711_7.json"
    assert read_pin(path) == pinned
    content = json.loads(path.read_text())
    assert content["version"] == __version__
    assert content["failed_with"] == "rule 7: a hole (after event 12, tick 3)"
    assert path.read_text().endswith("}\n")


def test_a_run_that_is_kept_is_played_as_it_was():
    changes = {"servers": 3, "loss": 0.25}
    played, known = MemberRun(3, 200, changes).play(), run_seed(3, events=200, changes=changes)
    assert played == known
    assert MemberRun(3, 200, changes).play(traced=True).trace
    with pytest.raises(ConfigError):
        MemberRun(3, 200, {"lost": 1}).play()


def test_everything_that_is_taken_away_is_there():
    fields = Simulation(1).scenario.__dataclass_fields__
    assert set(QUIET) <= set(fields)
    assert Simulation(1, changes=QUIET).scenario.clients == 1
