"""A new cluster does without the rules of old logs, and without trace functions."""

import os
import runpy

from paxos_rsm import Client
from paxos_rsm.errors import InvalidArgument
from tests.integration.clients import DEADLINE_S
from tests.integration.conftest import ROOT
from tests.integration.waiting import eventually

BELL = """
import sys
from paxos_rsm import Replicated, command, query

TRACED = []
sys.addaudithook(lambda event, _: TRACED.append(event) if event in ("sys.settrace", "sys.setprofile") else None)

def unwanted():
    return TRACED + [name for name in sys.modules if name.startswith("paxos_rsm.objects.replay")]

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

    @query
    def look(self) -> tuple[int, list[str]]:
        return self.rings, unwanted()
"""
MORE = """volume: int = 0

    @command
    def turn_up(self) -> None:
        self.volume += 1
"""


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
