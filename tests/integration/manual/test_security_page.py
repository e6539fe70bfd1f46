"""The examples of docs/operate/security.md work, with a server that has the settings and users of the deployment."""

import re
import shlex
from contextlib import closing

import pytest

from paxos_rsm import Client, Tls
from paxos_rsm.testing import PortHolder
from tests.integration.terminal import Terminal, typed
from tests.integration.waiting import TIMEOUT_S
from tests.manual import blocks

pytestmark = pytest.mark.manual

PAGE = "docs/operate/security.md"
AS_ROOT = ". paxos/admin.env"


def shown(console):
    return "".join(line for line in console.splitlines(keepends=True) if not line.startswith("$ "))


def test_clients_log_in_with_a_certificate_a_password_and_a_signed_token(tmp_path):
    add_users = blocks("docs/operate/deploy.md", "## Create the users")[0].text
    program, greet, with_password, tokens, new_authority = (block.text for block in blocks(PAGE))
    *make_keys, serve = typed(tokens)
    add_ann, grant, put = typed(with_password)
    with PortHolder() as holder, closing(Terminal(tmp_path, dial_timeout="1m")) as terminal:
        # Starts a server with the settings that `setup` writes.
        clients, peers = holder.take(2)
        terminal.type(f"paxos-rsm setup db1=127.0.0.1 --user app --client-port {clients} --peer-port {peers}")
        settings = (tmp_path / "paxos/db1/paxos-rsm.default").read_text()
        settings = settings.replace("/etc/paxos-rsm", "paxos/db1").replace("/var/lib/", "")
        terminal.type("mkdir -m 700 paxos-rsm; mv paxos/db1/new-cluster paxos-rsm", *make_keys)
        terminal.start(f"env {shlex.join(shlex.split(settings, comments=True))} {serve.replace('...', '')}")
        terminal.type(AS_ROOT, add_users)

        (tmp_path / "greet.py").write_text(re.sub(r"10\.[\d.]+:2379", f"127.0.0.1:{clients}", program))
        assert terminal.type(*typed(greet)) == shown(greet)

        # Without a terminal, the commands do not ask for a password.
        said = terminal.type(AS_ROOT, f"echo pw | {add_ann}", grant, f"PAXOS_RSM_PASSWORD=pw {put}")
        assert said == shown(with_password)
        assert "permission denied" in terminal.run(AS_ROOT, "paxos-rsm --user ann:pw snapshot save a.db")[1]
        certs = tmp_path / "paxos/certs"
        app = Tls(ca_file=certs / "ca.crt", cert_file=certs / "app.crt", key_file=certs / "app.key")
        with Client(f"127.0.0.1:{clients}", tls=app, user="ann", password="pw", timeout_s=TIMEOUT_S) as kv:
            assert kv.get("app/greeting").text == "hi"

        # tests/interop/test_new_authority.py takes the steps that follow.
        terminal.type(new_authority.replace("10.0.0.", "127.0.0."))
        terminal.type("openssl verify -CAfile both.crt paxos/certs/app.crt new-certs/app.crt")
