"""The commands in docs/operate/etcd.md work, in their order, with addresses of this machine."""

import re
import shutil
import signal
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from paxos_rsm.testing import PortHolder
from tests.etcd.real_etcd import etcd_path, etcdctl_path, restoring_path
from tests.integration.terminal import Terminal, typed
from tests.integration.waiting import eventually
from tests.manual import blocks

SERVER = """
name = "{name}"
data-dir = "{name}"
listen-client-urls = "http://127.0.1.{number}:2379"
listen-peer-urls = "http://127.0.1.{number}:2380"
initial-cluster = "n1=http://127.0.1.1:2380,n2=http://127.0.1.2:2380,n3=http://127.0.1.3:2380"
"""
NAMES = ("n1", "n2", "n3")


@pytest.fixture
def terminal(tmp_path: Path) -> Iterator[Terminal]:
    """A shell that finds the programs of etcd."""
    if etcd_path() is None or etcdctl_path() is None:
        pytest.skip("needs etcd and etcdctl")
    programs = tmp_path / "programs"
    programs.mkdir()
    for name, path in (("etcd", etcd_path()), ("etcdctl", etcdctl_path()), ("etcdutl", restoring_path())):
        (programs / name).symlink_to(shutil.which(str(path)) or "")
    one = Terminal(tmp_path, dial_timeout="1m", command_timeout="1m")
    one.environment["PATH"] = f"{programs}:{one.environment['PATH']}"
    yield one
    one.close()


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has 127.0.1.1 without a setting")
def test_the_commands_move_a_cluster_from_etcd_and_back(terminal: Terminal, tmp_path: Path) -> None:
    with PortHolder() as holder:
        clients, peers = holder.take(2)

        def here(text: str) -> str:
            text = text.replace("10.0.0.", "127.0.1.")
            return re.sub("2379|2380", lambda port: str(clients if port[0] == "2379" else peers), text)

        (
            (save, restore), (follow,), (serve,), (disarm,),
            save_for_etcd, (follow_to_etcd,), (serve_etcd,),
        ) = (typed(here(block.text)) for block in blocks("docs/operate/etcd.md"))  # fmt: skip
        put, get = (f"etcdctl --endpoints {here('127.0.1.9:2379')} {words}" for words in ("put a 1", "get a"))
        for number, name in enumerate(NAMES, 1):
            (tmp_path / f"{name}.toml").write_text(here(SERVER.format(name=name, number=number)))

        # From etcd to our servers.
        old, _ = terminal.start("exec " + serve_etcd.replace("e1.etcd", "old.etcd"))
        eventually(lambda: terminal.run(put)[0] == 0, "etcd")
        terminal.type(save, *(restore.replace("n1", name) for name in NAMES))
        mirror, output = terminal.start("exec " + follow)
        servers = [terminal.start("exec " + serve.replace("n1", name))[0] for name in NAMES]
        eventually(lambda: "copying changes from revision" in output.read_text(), "the mirror")
        terminal.type(put)
        mirror.send_signal(signal.SIGINT)
        assert mirror.wait() == 0
        assert "both clusters are at revision 3" in output.read_text()
        assert "corrupt cluster" in terminal.run(put)[1]
        ours = get.replace("127.0.1.9", "127.0.1.2")
        assert terminal.type(ours) == "a\n1\n"

        # The old etcd accepts writes again once its alarm is disarmed.
        terminal.type(disarm, put)
        terminal.kill(old)

        # From our servers to a new etcd.
        terminal.type(*save_for_etcd)
        mirror, output = terminal.start("exec " + follow_to_etcd)
        terminal.start("exec " + serve_etcd)
        eventually(lambda: "copying changes from revision" in output.read_text(), "the mirror")
        terminal.type(put.replace("127.0.1.9", "127.0.1.2").replace("a 1", "a 2"))
        mirror.send_signal(signal.SIGINT)
        assert mirror.wait() == 0
        assert terminal.type(get) == "a\n2\n"
        for server in servers:
            terminal.kill(server)
