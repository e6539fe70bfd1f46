"""The examples of TLS and users work, with a server that has the settings and users of docs/operate/deploy.md."""

import getpass
import re
import shlex
from contextlib import closing

import pytest

from paxos_rsm.testing import PortHolder
from tests.integration.terminal import Terminal, typed
from tests.manual import blocks

pytestmark = pytest.mark.manual


def test_clients_with_a_certificate_and_with_a_password(tmp_path, monkeypatch):
    # Takes the commands and programs from the pages.
    _, (_, as_root), _, _, add_users, *_ = (typed(block.text) for block in blocks("docs/operate/deploy.md"))
    program, (add_ann, grant, put), of_ann = (
        block.text if block.language else typed(block.text)
        for block in (blocks("docs/operate/tls.md")[0], *blocks("docs/operate/users.md")[:2])
    )
    with PortHolder() as holder, closing(Terminal(tmp_path, dial_timeout="1m")) as terminal:
        # Starts a server with the settings that `setup` writes.
        clients, peers = holder.take(2)
        terminal.type(f"paxos-rsm setup db1=127.0.0.1 --user app --client-port {clients} --peer-port {peers}")
        settings = (tmp_path / "paxos/db1/paxos-rsm.default").read_text()
        settings = settings.replace("/etc/paxos-rsm", "paxos/db1").replace("/var/lib/", "")
        terminal.start(f"env {shlex.join(shlex.split(settings, comments=True))} paxos-rsm server")
        # Without a terminal, the commands do not ask for a password.
        terminal.type(as_root, *add_users, f"echo pw | {add_ann}", grant, f"PAXOS_RSM_PASSWORD=pw {put}")
        assert "permission denied" in terminal.run(as_root, "paxos-rsm --user ann:pw snapshot save a.db")[1]

        # The Python examples must run without an error.
        monkeypatch.chdir(tmp_path / "paxos")
        monkeypatch.setattr(getpass, "getpass", lambda: "pw")
        exec(re.sub(r"db\d:2379", f"127.0.0.1:{clients}", program + of_ann), {})
