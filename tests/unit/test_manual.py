"""What the guide to objects says about a class, without a cluster. ``tests/manual.py`` names the tests of each page."""

from dataclasses import dataclass
from uuid import UUID, uuid4

import pytest

from paxos_rsm import Replicated, command
from paxos_rsm.testing import simulate
from tests.manual import blocks


@dataclass
class Job:
    state: str = "new"


class Board(Replicated):
    jobs: dict[UUID, Job]

    @command
    def add(self) -> UUID:
        job_id = uuid4()
        self.jobs[job_id] = Job()
        return job_id

    @command(raises=KeyError)
    def finish(self, job_id: UUID) -> None:
        self.jobs[job_id].state = "done"


def test_the_shop_is_an_ordinary_object():
    exec(blocks("docs/machines/objects.md")[0].text, names := {})
    shop = names["Shop"]()
    assert shop.add("bolt", 3) == 3
    with pytest.raises(names["OutOfStock"]):
        shop.take("bolt", 5)


@pytest.mark.slow
def test_a_command_may_store_dataclasses_under_random_ids():
    simulate(Board, seeds=1, events=200, hash_seeds=())
