"""Runs a ZooKeeper ensemble with its default settings, on free ports of 127.0.0.1."""

import os
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from benchmarks.peers.stores import SERVERS, TIMEOUT_S, Store
from benchmarks.peers.table import ZOOKEEPER
from paxos_rsm.testing.local.ports import PortHolder

HOST = "127.0.0.1"
CLASSPATH = os.environ.get("ZOOKEEPER_CLASSPATH", "/usr/share/java/zookeeper.jar")
JAVA = ("java", "-Djava.net.preferIPv4Stack=true", "-cp", CLASSPATH)
SETTINGS = ("tickTime=2000", "initLimit=10", "syncLimit=5", "admin.enableServer=false")


class Ensemble(Store):
    def is_leader(self, endpoint: str) -> bool:
        try:
            with socket.create_connection((HOST, int(endpoint.rpartition(":")[2])), TIMEOUT_S) as connection:
                connection.sendall(b"srvr")
                with connection.makefile("rb") as answer:
                    return b"Mode: leader" in answer.read()
        except ConnectionError:
            return False


def zookeeper_version() -> str:
    command = [*JAVA, "org.apache.zookeeper.version.VersionInfoMain"]
    printed = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    return printed.partition("version ")[2].split()[0].partition("-")[0]


@contextmanager
def zookeeper() -> Iterator[Store]:
    with ExitStack() as stack:
        root = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="zookeeper-")))
        holder = stack.enter_context(closing(PortHolder()))
        ports = {number: holder.take(3) for number in range(1, SERVERS + 1)}
        members = [f"server.{n}={HOST}:{peer}:{election}" for n, (_, peer, election) in ports.items()]
        pids = {}
        for number, (port, *_) in ports.items():
            directory = root / str(number)
            directory.mkdir()
            (directory / "myid").write_text(str(number))
            own = f"dataDir={directory}", f"clientPortAddress={HOST}", f"clientPort={port}"
            (directory / "zoo.cfg").write_text("\n".join([*SETTINGS, *members, *own]))
            command = [*JAVA, "org.apache.zookeeper.server.quorum.QuorumPeerMain", str(directory / "zoo.cfg")]
            process = stack.enter_context(
                subprocess.Popen(
                    command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, start_new_session=True
                )
            )
            stack.callback(process.kill)
            pids[f"{HOST}:{port}"] = process.pid
        yield Ensemble(ZOOKEEPER, pids)
