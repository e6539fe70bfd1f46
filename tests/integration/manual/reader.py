"""Runs the code blocks of a page as its reader would."""

import ast
import asyncio
import re
import shutil
import signal

from paxos_rsm import AsyncClient, Client
from tests.integration.conftest import ROOT
from tests.integration.terminal import Terminal, typed
from tests.integration.waiting import eventually
from tests.manual import blocks

ENDLESS = re.compile("python examples/worker.py|paxos-rsm log --follow")
ELSEWHERE = {"make": "", "etcdctl": "etcdctl", "curl": "curl", "grpcurl": "grpcurl", "pip": ""}
"""Commands that need other programs, the whole repository or a package index."""
OWN_CLASS = re.compile(r"class (\w+)\(Replicated\)")
USED_CLASS = re.compile(r"client\.object\((\w+), \"(\w+)\"\)")
OUTPUT = re.compile(r"^ *print\(.*\) +# (.*)$", re.MULTILINE)


class Reader(Terminal):
    """Types what a page shows. Only the ports differ."""

    def __init__(self, folder, port):
        super().__init__(folder, endpoints=f"127.0.0.1:{port}")
        self.port = port
        shutil.copytree(ROOT / "examples", folder / "examples", ignore=shutil.ignore_patterns("__pycache__"))
        for example in (folder / "examples").glob("*.py"):
            example.write_text(self.here(example.read_text(encoding="utf-8")), encoding="utf-8")
        self.cluster = None
        self.classes = {}
        """The modules in which the reader has saved classes of the page, by class."""
        self.served = ""
        """The command that has started the servers."""
        self.printed = ""
        self.clients = []
        """Clients that the pages leave open. Their threads would outlive the test."""
        self.names = {"__name__": "page", "print": self.print, "input": lambda _: "yes"}
        self.runner = asyncio.Runner()

    def here(self, text):
        """Returns the text with the ports of this test."""
        urls = 'listen_client_urls=("http://127.0.0.1:2379",), listen_peer_urls=("http://127.0.0.1:2380",)'
        text = text.replace("ServerConfig(", f"ServerConfig({urls}, ")
        return re.sub(r"\b23(79|8[0-4])\b", lambda found: str(self.port + int(found[0]) - 2379), text)

    def print(self, *words):
        self.printed += " ".join(map(str, words)) + "\n"

    def start_cluster(self, line):
        self.stop_cluster()
        self.served = line
        self.cluster, output = self.start(f"exec {line.partition(' #')[0]} --base-port {self.port}")
        eventually(lambda: "leader: n" in output.read_text() or self.cluster.poll() is not None, "leader")
        assert self.cluster.poll() is None, f"{line}:\n{output.read_text()}"

    def stop_cluster(self):
        self.served = ""
        client = self.names.get("client")
        if isinstance(client, AsyncClient):
            self.runner.run(
                client.close()
            )  # servers wait for it, and its event loop stands still between blocks
        if self.cluster is not None and self.cluster.poll() is None:
            self.cluster.send_signal(signal.SIGINT)
            self.cluster.wait()

    def shell(self, block):
        lines = []
        for line in typed(self.here(block)):
            program = line.split()[0]
            if program in ELSEWHERE and not shutil.which(ELSEWHERE[program]):
                continue
            if line.startswith("paxos-rsm cluster"):
                self.start_cluster(line)
            elif "grpc_tools.protoc" in line:  # at once, because a cluster in the same block needs its output
                self.type(line)
            elif ENDLESS.match(line):
                self.start(line)
            else:
                lines.append(line)
        if lines:
            self.printed += self.type(*lines)

    def python(self, block):
        """Runs the block as ``python -m asyncio`` does. It prints what its comments say."""
        self.printed = ""
        used = USED_CLASS.search(block)
        if used and used[1] in self.classes and f"{used[2]}=" not in self.served:
            self.start_cluster(f"paxos-rsm cluster --object {used[2]}={self.classes[used[1]]}:{used[1]}")
        for name in OWN_CLASS.findall(block):
            self.classes[name] = f"own_{name.lower()}"
            (self.folder / f"{self.classes[name]}.py").write_text(block)
        if "Server(ServerConfig(" in block:  # it uses the ports of the cluster
            self.stop_cluster()

        async def run():
            code = compile(self.here(block), "the page", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
            running = eval(code, self.names)
            if running is not None:
                await running

        if "asyncio.run(" in block:
            exec(self.here(block), dict(self.names))
        else:
            self.runner.run(run())
        if isinstance(self.names.get("client"), Client):
            self.clients.append(self.names["client"])
        for line in OUTPUT.findall(block):
            assert line in self.printed, f"{line}:\n{self.printed}"

    def read(self, page, **part):
        """Saves or runs each code block of a page. A block that fails, or prints something else, fails the test."""
        for file, language, block in blocks(page, **part):
            if file:
                (self.folder / file).write_text(self.here(block))
            elif language == "python":
                self.python(block)
            else:
                self.shell(block)

    def close(self):
        for client in self.clients:
            client.close()
        self.stop_cluster()
        self.runner.close()
        super().close()
