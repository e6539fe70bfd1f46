"""The runbook's replay, on the directory of a real server. tests/interop/test_three_machines_page.py has systemd."""

import re
import shutil
from contextlib import closing

import pytest

from examples.counter import Counter
from paxos_rsm import UnknownOutcome
from tests.integration.conftest import ROOT
from tests.integration.terminal import Terminal
from tests.integration.waiting import TIMEOUT_S, eventually
from tests.manual import blocks

pytestmark = pytest.mark.manual

MACHINE = f"{__name__}:FragileCounter"


class FragileCounter(Counter):
    def apply(self, command, at):
        return super().apply(b"%d" % int(command), at)


def test_a_crashing_command_is_found_a_wrong_one_is_undone_and_a_client_follows(new_cluster, tmp_path):
    _, show, save = (
        block.text.splitlines()[-1].replace("bank:Bank", MACHINE)
        for block in blocks("docs/operate/runbook.md", "## Replay the log", "## Repair the data")
    )
    cluster = new_cluster(1, machine=MACHINE)
    cluster.start(timeout_s=TIMEOUT_S)
    server, client = cluster["n1"], cluster.client(timeout_s=TIMEOUT_S)
    for command in (b"1", b"500", b"20"):
        client.submit(command)
        eventually(lambda: "took a snapshot" in server.log(), "first snapshot")
    with pytest.raises(UnknownOutcome):
        client.submit(b"two", timeout_s=2)
    eventually(lambda: not server.running, "crash")
    assert "paxos-rsm replay" in server.log()
    shutil.move(server.data_dir, tmp_path / "copies/db1")

    with closing(Terminal(tmp_path)) as terminal:
        terminal.environment["PYTHONPATH"] = str(ROOT)
        code, output = terminal.run(f"echo 'p command * 2' | {show} --pdb")
        assert (code, "(Pdb) b'twotwo'" in output) == (1, True), output
        wrong, crashing = re.findall(r"(\S+) > b'(?:500|two)'", output)
        member = f"--name n1 --data-dir {server.data_dir} --initial-cluster n1={server.peer_url}"
        terminal.type(save.replace("41.2", f"{wrong} --skip {crashing}"))
        terminal.type(f"paxos-rsm snapshot restore repaired.db {member}")
    server.start()
    assert client.query(b"") == b"21"
    assert client.submit(b"1") == b"22"
