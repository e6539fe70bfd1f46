"""An upgrade from 0.2.0, a changed command and its rollback, each under load and with a killed leader."""

import os
import re
import subprocess
import sys
from collections import defaultdict

import pytest

from tests.integration.conftest import ROOT
from tests.integration.upgrades.releases import run_from
from tests.integration.waiting import eventually, same_state

pytestmark = pytest.mark.upgrade

LEDGER = """
from paxos_rsm import Replicated, command, query
from paxos_rsm.objects import Retired

class Ledger(Replicated):
    entries: list[tuple[int, str]]
    # more

    @command
    def book(self, number: int) -> str:
        self.entries.append((number, "first"))
        return self.entries[-1][1]

    @query
    def everything(self) -> list[tuple[int, str]]:
        return self.entries
"""
CHANGED = LEDGER.replace('"first"', '__import__("uuid").uuid4().hex').replace("# more", "notes: list[str]")
ROLLED_BACK = LEDGER.replace("# more", "old = Retired('notes')")
CALLER = """
import asyncio, itertools, pathlib, sys
import ledger, paxos_rsm

async def main():
    async with paxos_rsm.AsyncClient(sys.argv[1], timeout_s=120) as client:
        book = client.object(ledger.Ledger, "ledger")
        for first in itertools.count(0, 4):
            numbers = range(first, first + 4)
            for number, label in zip(numbers, await asyncio.gather(*map(book.book, numbers))):
                print("acknowledged", number, label, flush=True)
            if pathlib.Path(sys.argv[2]).exists():
                break
            await asyncio.sleep(0.02)
        for number, label in await book.everything():
            print("stored", number, label)

asyncio.run(main())
"""


@pytest.mark.parametrize("release", ["25c5df24"])
def test_no_call_is_lost_or_repeated(new_cluster, older, tmp_path):
    def folder_with(name, source):
        (tmp_path / name).mkdir()
        (tmp_path / name / "ledger.py").write_text(source)
        return tmp_path / name

    first = folder_with("first", LEDGER)
    cluster = new_cluster(objects={"ledger": "ledger:Ledger"})
    for server in cluster:
        run_from(server, f"{older}{os.pathsep}{first}")
    older_environment = dict(cluster["n1"].environment)
    cluster.start()
    eventually(lambda: "agree on a class" in cluster["n1"].log(), "the object")
    output, stop = tmp_path / "output", tmp_path / "stop"

    def wait_for_calls():
        assert caller.poll() is None
        size = output.stat().st_size
        eventually(lambda: output.stat().st_size > size + 200, "further calls")

    def kill_leader():
        leader = cluster[cluster.wait_for_leader(everyone=True)]
        leader.kill()
        wait_for_calls()
        cluster.start()

    def last_form():
        """Returns the number of the newest class version on which the servers have agreed."""
        return max(map(int, re.findall(r"agree on a class.* number=(\d+)", "".join(cluster.logs().values()))))

    def deploy(folder):
        """Restarts each server with this release and the class in ``folder``. Kills the leader midway."""
        forms = last_form()
        for server in cluster:
            server.terminate()
            server.environment["PYTHONPATH"] = f"{ROOT}{os.pathsep}{folder}"
            cluster.start()
            wait_for_calls()
            if server.name == "n2":
                kill_leader()
        eventually(lambda: last_form() > forms, "new form")
        wait_for_calls()

    program = [sys.executable, "-c", CALLER, ",".join(cluster.endpoints), stop]
    with output.open("w") as file, subprocess.Popen(program, env=older_environment, stdout=file) as caller:
        try:
            wait_for_calls()
            for folder in (first, folder_with("changed", CHANGED), folder_with("rolled back", ROLLED_BACK)):
                deploy(folder)
            stop.touch()
            assert caller.wait() == 0
        finally:
            caller.kill()

    # The ledger has exactly the acknowledged calls. Only the changed class has written random labels.
    found = defaultdict(list)
    for kind, number, label in map(str.split, output.read_text().splitlines()):
        found[kind].append((int(number), label))
    assert found["stored"] == found["acknowledged"]
    labels = [label for _, label in found["stored"]]
    assert labels[0] == labels[-1] == "first"
    assert len(set(labels)) > 2
    eventually(lambda: same_state(cluster), "equal states")
