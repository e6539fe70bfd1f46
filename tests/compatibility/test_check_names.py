"""The names of checks do not change, because programs compare them: ``SimulationFailed.check``, and ``result.json``
of a chaos run.
"""

import re
from pathlib import Path

from paxos_rsm.testing.breach import ADVICE
from paxos_rsm.testing.chaos import verdict

OF_A_MACHINE = {
    "a restored machine is another",
    "a result is not bytes",
    "apply raised",
    "apply_batch is not apply",
    "depends on the clock",
    "digest is not stable",
    "digest tells nothing",
    "machines share state",
    "not deterministic",
    "query changed the state",
    "query raised",
    "restore does not replace",
    "restore raised",
    "snapshot changed the state",
    "snapshot is no view",
    "snapshot raised",
}

OF_CHAOS = {
    "clients met no bug",
    "linearizable, key by key",
    "linearizable, revision by revision",
    "no acknowledged write lost",
    "nothing executed twice",
    "same state everywhere",
    "servers lived and recovered",
}


def test_checks_of_a_state_machine_keep_their_names() -> None:
    assert set(ADVICE) >= OF_A_MACHINE


def test_checks_of_chaos_keep_their_names() -> None:
    source = Path(verdict.__file__).read_text(encoding="utf-8")
    assert set(re.findall(r'^(?: {4}name|NAME_PER_KEY) = "(.+)"$', source, re.MULTILINE)) >= OF_CHAOS
