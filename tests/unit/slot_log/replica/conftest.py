import pytest

from tests.stage import staged, staged_cluster
from tests.unit.slot_log.replica.harness import Journal


@pytest.fixture
async def loop(simulated_loop):
    """The ReplicaLoop of a single server."""
    async with staged(Journal()) as stage:
        yield stage.loop


@pytest.fixture
async def loops(simulated_loop):
    """The ReplicaLoops of three servers. The first one leads."""
    async with staged_cluster(3, Journal) as stages:
        yield [stage.loop for stage in stages]
