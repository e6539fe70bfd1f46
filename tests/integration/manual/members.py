"""Runs the three members of docs/build/upgrading-without-a-pause.md, for the pages on changed code."""

import json
import signal

from paxos_rsm import Client
from tests.integration.manual.reader import Reader
from tests.integration.terminal import typed
from tests.integration.waiting import TIMEOUT_S, eventually
from tests.manual import blocks


class Operator(Reader):
    """Edits the code of a machine, and stops and starts its members."""

    def __init__(self, folder, port, machine):
        super().__init__(folder, port)
        script, _, starts, export = blocks("docs/build/upgrading-without-a-pause.md")[:4]
        (folder / script.file).write_text(self.here(script.text).replace("bank:Bank", machine))
        self.shell(export.text)
        self.environment["PAXOS_RSM_COMMAND_TIMEOUT"] = "1m"
        self.lines = {line.split()[2]: line for line in typed(self.here(starts.text))}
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
