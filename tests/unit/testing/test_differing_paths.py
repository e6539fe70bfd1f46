"""Where ``simulate`` finds two digests, it also says where the dumps differ."""

import itertools
import json

import pytest

from paxos_rsm.machines.base import SimpleMachine
from paxos_rsm.testing import SimulationFailed, simulate

counter = itertools.count()


class Labels(SimpleMachine):
    def __init__(self):
        self.state = {"count": 0, "stickers": []}

    def apply(self, command, at):
        self.state["count"] += 1
        return b""

    def query(self, request):
        return b""

    def dump(self):
        return json.dumps(self.state).encode()

    def load(self, state):
        self.state = json.loads(state)


class LossyLoad(Labels):
    def load(self, state):
        self.state = json.loads(state) | {"count": 0}


class MergingLoad(Labels):
    def load(self, state):
        self.state["count"] += json.loads(state)["count"]


class Stamping(Labels):
    def apply(self, command, at):
        self.state["stickers"] = [next(counter)]
        return b""


class CountingQuery(Labels):
    def query(self, request):
        self.state["count"] += 1
        return b""


class UnsteadyDump(Labels):
    def dump(self):
        return json.dumps(self.state | {"saved": next(counter)}).encode()


class HashedStickers(Labels):
    def apply(self, command, at):
        self.state["stickers"] = list({f"sticker {n}" for n in range(9)})
        return b""


class Workload:
    def command(self, rnd, client, number):
        return b"x"

    def query(self, rnd):
        return b""


@pytest.mark.parametrize(
    ("cls", "words"),
    [
        (LossyLoad, "changed .count: 1 -> 0"),
        (MergingLoad, "changed .count"),
        (Stamping, "changed .stickers[0]"),
        (CountingQuery, "changed .count"),
        (UnsteadyDump, "changed .saved"),
    ],
)
def test_a_breach_names_the_path(cls, words):
    with pytest.raises(SimulationFailed) as raised:
        simulate(cls, Workload, seeds=1, events=300, hash_seeds=())
    assert words in str(raised.value)


@pytest.mark.slow
def test_so_does_a_difference_between_processes():
    with pytest.raises(SimulationFailed, match=r"PYTHONHASHSEED.*reordered \.stickers"):
        simulate(HashedStickers, Workload, seeds=1, events=300, hash_seeds=(1, 2))
