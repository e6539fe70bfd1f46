"""A new cluster does without the rules of old logs, and without trace functions."""

import os
import runpy
import subprocess
import sys

import pytest

from paxos_rsm import Client
from paxos_rsm.errors import InvalidArgument
from tests.integration.clients import DEADLINE_S
from tests.integration.command_line import printed
from tests.integration.conftest import ROOT
from tests.integration.waiting import eventually

BELL = """
import sys
from paxos_rsm import Leased, Replicated, command, query

TRACED = []
sys.addaudithook(lambda event, _: TRACED.append(event) if event in ("sys.settrace", "sys.setprofile") else None)

def unwanted():
    return TRACED + [name for name in sys.modules if "machine.replay" in name or ".old_" in name]

class Bell(Replicated):
    rings: int = 0
    # more

    @command
    def ring_soon(self) -> list[str]:
        self.after(0, self._ring)
        try:
            return unwanted()
        except Exception:  # in an old log, such a command is traced
            return ["failed"]

    @command
    def _ring(self) -> None:
        self.rings += 1

    @command
    def hold(self, seconds: float) -> Leased:
        return self.lease(seconds, self._ring)

    @command
    def look_in_executor(self) -> list[str]:
        return unwanted()

    @query
    def look(self) -> tuple[int, list[str]]:
        return self.rings, unwanted()
"""
MORE = """volume: int = 0

    @command
    def turn_up(self) -> None:
        self.volume += 1
"""
PROGRAM = """
import asyncio
import sys
from bell import Bell, unwanted
from paxos_rsm import AsyncClient
from paxos_rsm.objects import Folder

async def ring_twice(bell):
    rings, _ = await bell.look()
    await bell.ring_soon()
    async with bell.lease(Bell.hold, 3) as lease:
        renewed = asyncio.Event()
        lease.when_renewed(lambda _: renewed.set())
        renewed.clear()
        await lease.guard(renewed.wait())
    while (await bell.look())[0] < rings + 2:
        pass

async def main(endpoint, *names):
    async with AsyncClient(endpoint, timeout_s=60) as client:
        bells = [client.object(Bell, name) for name in names]
        await asyncio.gather(*map(ring_twice, bells))
        if "bells/door" in names:
            folder = client.object(Folder, "bells/")
            await client.object(Bell, "bells/gone").ring_soon()
            await folder.delete("gone")
            assert await folder.names() == ["door"]
        print(await bells[0].look(), await bells[0].look_in_executor(), unwanted())

asyncio.run(main(*sys.argv[1:]))
"""


@pytest.mark.parametrize(
    ("options", "names"),
    [
        ({"objects": {"bell": "bell:Bell", "bells/": "bell:Bell"}}, ["bell", "bells/door"]),
        ({"machine": "bell:Bell"}, [""]),
    ],
    ids=["beside the store", "alone"],
)
def test_leases_folders_snapshots_and_restarts_need_no_replay(new_cluster, tmp_path, options, names):
    """The program prints the rings, and the unwanted modules of the server, the executor and the client."""

    def run_program():
        program = [sys.executable, "-c", PROGRAM, cluster["n1"].endpoint, *names]
        return subprocess.check_output(program, env=os.environ | environment, text=True).strip()

    (tmp_path / "bell.py").write_text(BELL)
    environment = {"PYTHONPATH": f"{ROOT}{os.pathsep}{tmp_path}"}
    cluster = new_cluster(1, environment=environment, **options)
    cluster.start()
    assert run_program() == "(2, []) [] []"
    cluster["n1"].restart(kill=True)  # replays the log
    assert run_program() == "(4, []) [] []"
    printed(cluster, "snapshot", "take")
    cluster["n1"].restart(kill=True)
    assert run_program() == "(6, []) [] []"


def test_commands_timers_and_a_deployment_need_no_replay(new_cluster, tmp_path):
    """The object itself reports any trace function and any imported replay module, so the lists must be empty."""

    def installed(name, text):
        """Writes a version of the class to a folder. Returns the environment of a server that uses it."""
        (tmp_path / name).mkdir()
        (tmp_path / name / "bell.py").write_text(text)
        return {"PYTHONPATH": f"{ROOT}{os.pathsep}{tmp_path / name}"}

    def ring(times):
        """Starts a timer, and checks at both servers that it has fired without tracing or replay modules."""
        assert bells[0].ring_soon() == []
        for bell in bells:
            eventually(lambda bell=bell: bell.look()[0] == times, "the timer")
            assert bell.look() == (times, [])

    def is_turned_up():
        """Whether the command of the second version of the class works."""
        try:
            return bells[0].turn_up() is None
        except InvalidArgument:
            return False

    cluster = new_cluster(2, objects={"bell": "bell:Bell"}, environment=installed("first", BELL))
    second = installed("second", BELL.replace("# more", MORE))
    (tmp_path / "caller.py").write_text(BELL.replace("# more", MORE).replace("sys.addaudithook", ""))
    cls = runpy.run_path(str(tmp_path / "caller.py"))["Bell"]
    cluster.start()
    eventually(lambda: "agree on a class" in cluster["n1"].log(), "the object")
    with (
        Client(cluster["n1"].endpoint, timeout_s=DEADLINE_S) as one,
        Client(cluster["n2"].endpoint, timeout_s=DEADLINE_S) as other,
    ):
        bells = [client.object(cls, "bell") for client in (one, other)]
        for times, server in enumerate(cluster, 1):
            ring(times)
            server.kill()
            server.environment |= second
            server.start()
        eventually(is_turned_up, "the new attribute")
        ring(3)
