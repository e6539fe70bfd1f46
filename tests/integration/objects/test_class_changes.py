"""Real servers get changed classes, one after the other, while clients call them."""

import asyncio
import itertools
import subprocess
from contextlib import contextmanager
from types import ModuleType

import pytest

from paxos_rsm import AsyncClient
from paxos_rsm.errors import InvalidArgument
from paxos_rsm.lab.local.cluster import server_command
from tests.campaigns.programs.class_versions import FIRST, SAFE, TEXT
from tests.compatibility.record import unpack_package
from tests.integration.conftest import ROOT
from tests.integration.load import PAUSE_S, Load

pytestmark = pytest.mark.upgrade

RELEASE = "41cd1283"
"""A release that has replicated objects, and does not compare their classes."""
PLACES = {"": {"machine": "jobs:Jobs"}, "jobs": {"objects": {"jobs": "jobs:Jobs"}}}


def installed(folder, changes):
    """Writes a version of the class to a folder. Returns the class, for callers."""
    text = TEXT.format(**FIRST | changes)
    folder.mkdir(exist_ok=True)
    (folder / "jobs.py").write_text(text)
    module = ModuleType("jobs")
    exec(text, vars(module))
    return module.Jobs


@contextmanager
def adding(cluster, cls, place):
    """Adds numbers during the block, at each server, and then checks that they are there."""

    def worker(client, endpoint):
        async def run(load):
            async with AsyncClient(endpoint, timeout_s=60) as connection:
                await connection.refresh_endpoints()
                jobs = connection.object(cls, place)
                for number in itertools.count(1):
                    if load.stopping:
                        return
                    await jobs.call(cls.add, client, number)
                    await load.note(client, number)

        return run

    load = Load(*[worker(client, server.endpoint) for client, server in enumerate(cluster)])
    with load:
        yield load

    async def check():
        async with AsyncClient(cluster.endpoints, timeout_s=60) as client:
            for number in range(len(cluster)):
                stored = await client.object(cls, place).call(cls.numbers, number)
                assert [each for each in stored if each > 0] == load.of(number)

    asyncio.run(check())


def until_compared(load):
    """Writes quickly until the servers have compared their states, which they do after 64 slots."""
    load.pause_s = 0.02
    load.wait_for(70)
    load.pause_s = PAUSE_S


def upgrade(cluster, load, names="n1 n2 n3", **environment):
    """Restarts the named servers one by one with this version and these variables, under load."""
    for server in map(cluster.__getitem__, names.split()):
        server.terminate()
        server._command = server_command()
        server.environment |= environment
        server.start()
        cluster.wait_until(lambda: cluster.leader(everyone=True), "leader that all follow")
        until_compared(load)


async def called(endpoints, cls, place, command, *arguments):
    """Calls one command of the object named ``place`` with a new client. Returns the result."""
    async with AsyncClient(endpoints, timeout_s=30) as client:
        return await client.object(cls, place).call(command, *arguments)


@pytest.fixture
def older_cluster(new_cluster, tmp_path):
    """Returns a function that starts a cluster of that release with the first version of the class."""
    git = ["git", "-C", str(ROOT), "cat-file", "-e", f"{RELEASE}^{{commit}}"]
    if subprocess.run(git, capture_output=True, check=False).returncode:
        pytest.skip(f"commit {RELEASE} is not in this clone")
    unpack_package(RELEASE, tmp_path)

    def start(place):
        environment = {"PYTHONPATH": f"{tmp_path / 'old'}:{tmp_path}", "PYTHONSAFEPATH": "1"}
        cluster = new_cluster(3, environment=environment, **PLACES[place])
        for server in cluster:
            server._command = server_command()
        cluster.start()
        return cluster

    return start


def test_an_upgrade_from_a_release_that_does_not_compare_classes(older_cluster, tmp_path):
    """The object is beside the store. In the next test, it is the whole state machine."""
    place = "jobs"
    old = installed(tmp_path / "old", {})
    new = installed(tmp_path / "new", SAFE["another attribute and command"])
    cluster = older_cluster(place)
    with adding(cluster, old, place) as load:
        until_compared(load)

        # First the release changes, and then the class. Then the new command `mark` works.
        upgrade(cluster, load, PYTHONPATH=f"{tmp_path / 'old'}:{ROOT}")
        upgrade(cluster, load, PYTHONPATH=f"{tmp_path / 'new'}:{ROOT}")
        assert asyncio.run(called(cluster.endpoints, new, place, new.mark, 9, 1)) == 1
        until_compared(load)
    assert all(server.running for server in cluster)


def test_the_class_may_change_together_with_the_release(older_cluster, tmp_path):
    old = installed(tmp_path / "old", {})
    new = installed(tmp_path / "new", SAFE["another attribute and command"])
    cluster = older_cluster("")
    with adding(cluster, old, "") as load:
        until_compared(load)

        # While only n1 has the new class, every server refuses the new command `mark`.
        upgrade(cluster, load, "n1", PYTHONPATH=f"{tmp_path / 'new'}:{ROOT}")
        for server in cluster:
            with pytest.raises(InvalidArgument, match="mark"):
                asyncio.run(called(server.endpoint, new, "", new.mark, 9, 1))
        until_compared(load)

        # It works once all servers have the class.
        upgrade(cluster, load, "n2 n3", PYTHONPATH=f"{tmp_path / 'new'}:{ROOT}")
        assert asyncio.run(called(cluster.endpoints, new, "", new.mark, 9, 1)) == 1
        until_compared(load)
    assert all(server.running for server in cluster)
