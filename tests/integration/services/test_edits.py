"""``paxos-rsm state --at`` with real servers."""

import json

from paxos_rsm.client import Client
from paxos_rsm.services.messages.calls import CALLER, decode_call, encode_call, success
from paxos_rsm.services.messages.edits import EDIT_STATE
from tests.integration.command_line import ask, printed
from tests.integration.services.bank import balance, deposit, release
from tests.integration.waiting import TIMEOUT_S, eventually
from tests.support.certificates import Authority
from tests.support.edits import edit_call


def test_a_value_is_read_and_corrected_and_survives_a_kill_of_all_members(new_cluster, tmp_path):
    cluster = new_cluster(3, machine="bank:Bank", environment=release(tmp_path / "code"))
    cluster.start(timeout_s=TIMEOUT_S)
    deposit(cluster["n1"], 5)
    at = ("state", "--at", 'cents["ann"]')
    assert printed(cluster, *at) == b"5\n"

    def dry_run():
        return eventually(
            lambda: (done := ask(cluster, *at, "--set", "70")).returncode == 0 and done, "format 4"
        )

    stale = dry_run()
    assert stale.stdout == b"self.cents['ann']: 5 -> 70\n"
    assert deposit(cluster["n2"], 1) == 6
    refused = ask(cluster, *at, "--set", "70", "--if", stale.stderr.split()[-1].decode())
    assert (refused.returncode, b"differs from the dry run" in refused.stderr) == (1, True)
    printed(cluster, *at, "--set", "70", "--if", dry_run().stderr.split()[-1].decode())
    assert b"edit self.cents" in printed(cluster, "log")

    cluster.kill()
    cluster.start(timeout_s=TIMEOUT_S)
    for server in cluster:
        eventually(lambda server=server: balance(server) == 70, "the corrected balance")


def test_the_audit_log_names_the_certificate_and_not_the_claimed_caller(new_cluster, tmp_path):
    audit, authority = tmp_path / "audit.log", Authority(tmp_path / "administrators")
    cluster = new_cluster(1, machine="bank:Bank", environment=release(tmp_path / "code"), tls=True)
    server = cluster["n1"]
    server.flags += [
        "--audit-log",
        str(audit),
        "--trusted-ca-file",
        str(authority.file),
        "--client-cert-auth",
    ]
    server.start()
    tls = authority.client("ann", ca_file=cluster.certificates / "ca.crt")

    def edit(cents):
        request = decode_call(edit_call(["cents", "bob"], cents, "any")).request
        with Client(cluster.endpoints, tls=tls, timeout_s=TIMEOUT_S) as client:
            command = encode_call(EDIT_STATE, request, [(CALLER, "mallory")])
            eventually(lambda: client.submit(command) == success(b""), "an edit")

    edit(1)
    server.terminate(TIMEOUT_S)
    server.start()
    edit(2)
    server.terminate(TIMEOUT_S)
    lines = [json.loads(line) for line in audit.read_text().splitlines()]
    assert [(each["user"], each["path"]) for each in lines] == [("ann", "self.cents['bob']")] * 2
    assert "mallory" not in server.log()
