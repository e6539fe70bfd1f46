"""The commands of the runbook work, with local addresses and folders, on a cluster with objects, users and TLS."""

import re
import shlex
import sys
from contextlib import closing

import pytest

from paxos_rsm.testing import LocalCluster, PortHolder
from tests.integration.terminal import Terminal, typed
from tests.integration.waiting import eventually, verdict
from tests.manual import ROOT, blocks

pytestmark = pytest.mark.manual

NAMES = "n1", "n2", "n3"
SERVER = """
name = "{name}"
data-dir = "/var/lib/paxos/{name}"
listen-client-urls = "http://127.0.1.{number}:2379"
listen-peer-urls = "http://127.0.1.{number}:2380"
initial-cluster = "n1=http://127.0.1.1:2380,n2=http://127.0.1.2:2380,n3=http://127.0.1.3:2380"
"""
DEFAULTS = """
export PAXOS_RSM_ENDPOINTS=127.0.0.1:2379 PAXOS_RSM_LISTEN_CLIENT_URLS=http://127.0.0.1:2379 \\
    PAXOS_RSM_LISTEN_PEER_URLS=http://127.0.0.1:2380 PAXOS_RSM_INITIAL_ADVERTISE_PEER_URLS=http://127.0.0.1:2380
"""
"""For commands that use the default ports, which may not be free here."""
HOSTS = "127.0.0.1,127.0.1.1,127.0.1.2,127.0.1.3"
TLS = {"cert_file": "pki/127.0.0.1.crt", "key_file": "pki/127.0.0.1.key", "trusted_ca_file": "pki/ca.crt"}
SHOP = """
from paxos_rsm import Replicated, command

class Inventory(Replicated):
    stock: dict[str, int]

    @command
    def add(self, item: str, count: int) -> int:
        self.stock[item] = self.stock.get(item, 0) + count
        return self.stock[item]
"""
RUNBOOK = "docs/operate/runbook.md"
LOST_PASSWORD = "## The root password is lost"
COUNT = "paxos-rsm call shop add bolt 0; paxos-rsm call carts/42 add bolt 0"


@pytest.fixture
def here(tmp_path):
    """Replaces the addresses and folders of the page."""
    with PortHolder() as holder:
        clients, peers = holder.take(2)

        def replaced(text):
            text = re.sub("2379|2380", lambda port: str(clients if port[0] == "2379" else peers), text)
            text = text.replace("10.0.0.", "127.0.1.").replace("http://", "https://")
            return re.sub(r"(?<=[ \"])/(?=var/|tmp/)", f"{tmp_path}/", text)

        yield replaced


@pytest.fixture
def terminal(tmp_path, here, request):
    """A shell whose variables configure servers and commands for TLS and two objects."""
    one = Terminal(
        tmp_path,
        endpoints=here("127.0.1.1:2379"),
        dial_timeout="1m",
        command_timeout="1m",
        object="shop=shop:Inventory,carts/=carts:Inventory",
        client_cert_auth="true",
        **TLS,
        **{f"peer_{name}": file for name, file in TLS.items()},
        cacert="pki/ca.crt",
        cert="pki/root.crt",
        key="pki/root.key",
    )
    yield one
    one.close()
    for log in sorted(tmp_path.glob("var/log/paxos/*.log")):  # pytest shows this after a failure
        request.node.add_report_section("teardown", log.name, "\n".join(log.read_text().splitlines()[-20:]))


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has 127.0.1.1 without a setting")
@pytest.mark.timeout(600)
def test_the_commands_of_the_runbook_work_in_sequence(terminal, here, tmp_path):
    def start(name):
        log = here(f" /var/log/paxos/{name}.log").strip()
        return terminal.start(f"exec paxos-rsm server --config-file {name}.toml > {log} 2>&1")[0]

    def votes(name):
        return re.search(rf"started *│ {name} .* false", terminal.type("paxos-rsm member list -w table"))

    def has_rejoined():
        """Starts n2 again if the others were too busy to answer it, as the page says."""
        if servers["n2"].poll() is not None:
            assert "start the server again" in (tmp_path / "var/log/paxos/n2.log").read_text()
            servers["n2"] = start("n2")
        return votes("n2")

    def runbook(heading, number=0):
        """Returns the last command of a block, for n1 on this machine."""
        line = typed(here(blocks(RUNBOOK, f"## {heading}")[number].text))[-1]
        line = line.replace("paxos-rsm server", "paxos-rsm server --config-file n1.toml")
        return re.sub("^ssh (-t )?db1 ", "", line).replace("var/lib/paxos-rsm", "var/lib/paxos/n1")

    # tests/interop/test_three_machines_page.py runs the runbook as written, with ssh and systemd.
    doctor, verify = runbook("When something is wrong"), runbook("A server does not start")
    force, force_for_good = (runbook("A majority is", number) for number in (1, 2))
    undelete = runbook("Deleted keys")
    remove, load = (runbook("Repair or remove", number) for number in (0, 1))
    bundle = runbook("Asking for help").replace("db1.log", "var/log/paxos/n1.log")

    # Starts three servers with access control, and two objects that count 3 and 5.
    (tmp_path / "var/log/paxos").mkdir(parents=True)
    for number, name in enumerate(NAMES, 1):
        (tmp_path / f"{name}.toml").write_text(here(SERVER.format(name=name, number=number)))
    for module in ("shop.py", "carts.py"):
        (tmp_path / module).write_text(SHOP)
    terminal.type(
        f"env -u PAXOS_RSM_CACERT -u PAXOS_RSM_CERT -u PAXOS_RSM_KEY paxos-rsm cert {HOSTS} --user root --to pki"
    )
    servers = {name: start(name) for name in NAMES}
    terminal.type("paxos-rsm put greeting hello")
    terminal.type(
        "paxos-rsm user add root --no-password; paxos-rsm user grant-role root root; paxos-rsm auth enable"
    )
    eventually(lambda: terminal.run("paxos-rsm call shop add bolt 3")[0] == 0, "the objects")
    terminal.type("paxos-rsm call carts/42 add bolt 5")

    # Removes an object, deploys a changed class, and loads the object again.
    assert "Warning" not in terminal.type(remove)
    terminal.run(remove)  # a repeated step must keep the dump
    (tmp_path / "shop.py").write_text(SHOP.replace("stock", "items") + "\n")  # Python notices another size
    for name in NAMES:
        terminal.kill(servers[name])
        servers[name] = start(name)
    eventually(lambda: terminal.run(load)[0] == 0, "the new class")
    assert terminal.run(load)[0], "a repeated load would overwrite later changes"
    assert terminal.type(COUNT) == "3\n5\n"

    # Diagnosis.
    eventually(lambda: "Everything is well" in verdict(terminal.run(doctor)[1]), "healthy cluster")
    code, output = terminal.run(bundle)
    assert code == (6 if "for a sync" in output else 0), output
    assert (tmp_path / "case-7.tar.gz").exists()
    assert "3 members" in terminal.type("paxos-rsm top --once")

    # A backup has the keys, the users and the objects.
    assert "a test restore succeeded" in terminal.type("paxos-rsm backup --to backups")
    terminal.type("paxos-rsm snapshot save backup.db")
    assert ", 1, " in terminal.type("paxos-rsm snapshot status backup.db"), "one key"
    terminal.type(here(DEFAULTS), "paxos-rsm snapshot restore backup.db --data-dir var/lib/trial")
    assert "sound" in terminal.type(verify.replace("paxos/n1", "trial"))
    trial, _ = terminal.start(here(DEFAULTS) + "paxos-rsm server --data-dir var/lib/trial")
    assert terminal.type(here(DEFAULTS), "paxos-rsm get greeting") == "greeting\nhello\n"
    assert terminal.type(here(DEFAULTS), COUNT) == "3\n5\n"
    terminal.kill(trial)

    # Replaces a member that has lost its disk.
    terminal.kill(servers["n2"])
    terminal.type("rm -r var/lib/paxos/n2")
    eventually(lambda: terminal.run("paxos-rsm member replace n2")[0] == 0, "the leader to miss n2")
    servers["n2"] = start("n2")
    eventually(has_rejoined, "n2 as a voter")

    # Undeletes a key.
    terminal.type("paxos-rsm put app/mode fast", "paxos-rsm del --prefix app/")
    assert "to bring back: 1" in terminal.type(undelete)
    assert terminal.type(f"export PAXOS_RSM_ENDPOINTS={here('127.0.1.2:2379')}", COUNT) == "3\n5\n"

    # Forces a new cluster after the loss of the majority.
    for server in servers.values():
        terminal.kill(server)
    code, reported = terminal.run(force)
    assert code == 1
    assert "nothing was changed" in reported
    terminal.type(force_for_good)
    start("n1")
    assert terminal.type("paxos-rsm get greeting") == "greeting\nhello\n"
    assert terminal.type(COUNT) == "3\n5\n"


def test_a_lost_root_password_is_reset_on_a_cluster_without_tls(tmp_path):
    page = (ROOT / RUNBOOK).read_text("utf-8").partition(LOST_PASSWORD)[2].replace("\\\n", "")
    certify, serve, reset = re.findall(r"'cd /etc/paxos-rsm\S* && (paxos-rsm .*?)(?: && chown .*)?'", page)
    with LocalCluster(3) as cluster, PortHolder() as holder:
        port = str(holder.take(1)[0])
        settings = {"endpoints": cluster["n1"].endpoint, "dial_timeout": "1m", "command_timeout": "1m"}
        with closing(Terminal(tmp_path, **settings)) as terminal:
            terminal.type("paxos-rsm user add root:lost", "paxos-rsm auth enable", certify)
            cluster["n1"].kill()
            serve = serve.replace("12379", port).replace(
                "--config-file /etc/default/paxos-rsm", shlex.join(cluster["n1"].command_line())
            )
            rescue, _ = terminal.start(f"cd rescue; exec {serve}")
            terminal.type(f"cd rescue; echo new | {reset.replace('12379', port)}")
            terminal.kill(rescue)
            cluster["n1"].start()
            assert terminal.type("paxos-rsm --user root:new user list") == "root\n"
