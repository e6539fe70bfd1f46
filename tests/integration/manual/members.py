"""Runs three members by hand, for the pages on changed code."""

import json
import signal

from paxos_rsm import Client
from tests.integration.manual.reader import Reader
from tests.integration.waiting import TIMEOUT_S, eventually

SCRIPT = """\
exec paxos-rsm server --machine {machine} --name $1 --data-dir bank-$1 \\
    --listen-client-urls http://127.0.0.1:$2 --listen-peer-urls http://127.0.0.1:$3 \\
    --initial-cluster n1=http://127.0.0.1:2380,n2=http://127.0.0.1:2382,n3=http://127.0.0.1:2384
"""
PORTS = {"n1": "2379 2380", "n2": "2381 2382", "n3": "2383 2384"}


class Operator(Reader):
    """Edits the code of a machine, and stops and starts its members."""

    def __init__(self, folder, port, machine):
        super().__init__(folder, port)
        (folder / "member.sh").write_text(self.here(SCRIPT.format(machine=machine)))
        self.shell("export PAXOS_RSM_ENDPOINTS=127.0.0.1:2379,127.0.0.1:2381,127.0.0.1:2383")
        self.environment["PAXOS_RSM_COMMAND_TIMEOUT"] = "1m"
        self.lines = {name: self.here(f"sh member.sh {name} {ports}") for name, ports in PORTS.items()}
        self.members = {}

    def apply(self, diffs, files):
        """Applies each diff to the file that has its old lines."""
        for diff in diffs:
            old, new = (
                "".join(line[1:] for line in diff.text.splitlines(True) if line[0] in marks)
                for marks in (" -", " +")
            )
            [file] = [each for each in files if old in each.read_text()]
            file.write_text(file.read_text().replace(old, new))

    def start_members(self, *names):
        for name in names:
            self.members[name], _ = self.start(f"exec {self.lines[name]}")

    def stop_members(self, *names):
        for name in names:
            self.members[name].send_signal(signal.SIGINT)
        assert [self.members[name].wait() for name in names] == [0] * len(names)

    def wait_for_members(self):
        """Asks from this process, because polling with the command line would slow the members' start."""
        for port in range(self.port, self.port + 6, 2):
            with Client(f"127.0.0.1:{port}", timeout_s=TIMEOUT_S) as client:
                client.query(b"")

    def wait_for_text(self, text):
        eventually(lambda: text in self.run("paxos-rsm status")[1], f"status with {text!r}")

    def has_equal_states(self):
        members = json.loads(self.type("paxos-rsm status --digest -w json 2>/dev/null"))
        return len({(each["applied_slot"], each["digest"]) for each in members}) == 1

    def changed_lines(self, commands):
        """Types commands that end with ``diff``. Returns the lines that differ."""
        return [line for line in self.run(*commands)[1].splitlines() if line.startswith(("<", ">"))]

    def upgrade(self, *names):
        for name in names:
            self.stop_members(name)
            self.start_members(name)
            self.wait_for_members()
