"""Runs the code blocks of a page as its reader would."""

import re
import shutil
import signal

from tests.integration.conftest import ROOT
from tests.integration.terminal import Terminal, typed
from tests.integration.waiting import eventually
from tests.manual import blocks

ENDLESS = re.compile("paxos-rsm (log --follow|watch)")
ELSEWHERE = {"make": "", "grpcurl": "grpcurl", "curl": "curl", "pip": ""}
"""Commands that need other programs, the whole repository or a package index."""
OUTPUT = re.compile(r"^ *print\(.*\) +# (.*)$", re.MULTILINE)
VARYING = re.compile(r"(?<=token )\d+|(?<=passed in ).*| +(?=\[100%])")
"""The parts of an output that differ between runs."""


class Reader(Terminal):
    """Types what a page shows. Only the ports and process IDs differ."""

    def __init__(self, folder, port):
        super().__init__(folder, endpoints=f"127.0.0.1:{port}")
        self.port = port
        shutil.copytree(ROOT / "examples", folder / "examples", ignore=shutil.ignore_patterns("__pycache__"))
        self.cluster = self.cluster_output = None
        self.printed = ""

    def here(self, text):
        """Returns the text with the ports and intervals of this test."""
        urls = 'listen_client_urls=("http://127.0.0.1:2379",), listen_peer_urls=("http://127.0.0.1:2380",)'
        text = text.replace("ServerConfig(", f"ServerConfig({urls}, ")
        text = text.replace("--every 1h", "--every 876000h")  # no interval ends during a test
        return re.sub(r"\b23(79|8[0-4])\b", lambda found: str(self.port + int(found[0]) - 2379), text)

    def start_cluster(self, line):
        self.stop_cluster()
        flag, ready = (
            ("--port", "serving") if line.startswith("paxos-rsm dev") else ("--base-port", "leader: n")
        )
        self.cluster, output = self.start(f"exec {line.partition(' #')[0]} {flag} {self.port}")
        self.cluster_output = output
        eventually(lambda: ready in output.read_text() or self.cluster.poll() is not None, repr(ready))
        assert self.cluster.poll() is None, f"{line}:\n{output.read_text()}"

    def stop_cluster(self):
        if self.cluster is not None and self.cluster.poll() is None:
            self.cluster.send_signal(signal.SIGINT)
            self.cluster.wait()

    def leader_pid(self):
        output = self.cluster_output.read_text()
        leader = re.findall(r"leader: (n\d)", output)[-1]
        return re.search(rf"│ {leader} .*│ +(\d+) │[^│]*│$", output, re.MULTILINE)[1]

    def shell(self, block):
        """Types a block that shows no output. Its lines may be meant for several terminals."""
        for line in typed(self.here(block)):
            program, _, rest = line.partition(" ")
            if program in ELSEWHERE and not shutil.which(ELSEWHERE[program]):
                continue
            if line.startswith(("paxos-rsm cluster", "paxos-rsm dev")):
                self.start_cluster(line)
            elif program == "export":
                exported = self.type(line, "env -0").split("\0")[:-1]
                self.environment = dict(each.split("=", 1) for each in exported)
            elif program == "cd":
                self.folder /= rest
            elif ENDLESS.match(line):
                self.start(line)
            else:
                self.printed += self.type(line)

    def console(self, block):
        """Types a block, and compares the output. Standard error may have more, such as a warning of a slow server."""
        block = re.sub(r"(?<=kill -9 )\d+", lambda _: self.leader_pid(), self.here(block))
        if not shutil.which("curl"):
            block = re.sub(r"\$ curl .*\n(?:[^$].*\n)*", "", block)
        shown = [line for line in block.replace("\\\n", "").splitlines() if not line.startswith("$ ")]
        may_fail = ["set +e"] * any(line.startswith("Error:") for line in shown)
        code, printed = self.run("exec 2>errors", *may_fail, *typed(block))
        errors = (self.folder / "errors").read_text()
        assert may_fail or code == 0, f"{block}\n{printed}{errors}"
        self.printed += printed

        expected = VARYING.sub("", "".join(f"{line}\n" for line in shown if line not in errors.splitlines()))
        printed = VARYING.sub("", printed)
        if " & " in block and printed.startswith("bob"):  # either process may come first
            printed = re.sub("ann|bob", lambda name: {"ann": "bob", "bob": "ann"}[name[0]], printed)
        assert printed == expected, f"{block}\n{errors}"

    def python(self, block):
        """Runs a program without a file name. It prints what its comments say."""
        if "Server(ServerConfig(" in block:  # it uses the ports of the cluster
            self.stop_cluster()
        (self.folder / "program.py").write_text(self.here(block))
        printed = self.type("python program.py 2>errors || ! cat errors")
        if shown := OUTPUT.findall(block):
            assert printed.splitlines() == shown, block
        self.printed += printed

    def read(self, page, **part):
        """Saves or runs each code block of a page. A block that fails, or prints something else, fails the test."""
        for file, language, block in blocks(page, **part):
            if file:
                (self.folder / file).write_text(self.here(block))
            elif language == "python":
                self.python(block)
            elif language == "console":
                self.console(block)
            else:
                self.shell(block)

    def close(self):
        self.stop_cluster()
        super().close()
