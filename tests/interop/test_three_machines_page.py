"""The deployment guide and its emergency procedures, as written, on four machines. Only the addresses differ.

It runs the blocks of operate/deploy.md and operate/members.md. systemd is played here, and real in
test_systemd_hosts.py.
"""

import os
import re
import shutil
import signal
import subprocess
import time
from contextlib import closing, contextmanager

import pytest

from paxos_rsm.testing.local.errors import FaultUnavailable
from tests.compatibility import COMMIT, VERSION
from tests.integration.deployment.units import skip_without_units
from tests.integration.manual.bank_folder import Step, edit, write_bank
from tests.integration.services.bank import CLASS, release
from tests.interop.computers import HOME, Computers
from tests.interop.deployment_pages import (
    MEMBERS,
    PAGE,
    RUNBOOK,
    SERVERS,
    VOTERS,
    Operator,
    build,
    build_release,
    for_keys,
    inline,
    package,
    renumber,
    runbook,
    section,
    steps_of_the_bank,
)
from tests.interop.programs import Unavailable, command, wheels
from tests.manual import ROOT

FIREWALL = """nft -f - <<END
table inet page {{
    chain input {{
        type filter hook input priority 0; policy drop;
        iif lo accept
        ct state established,related accept
        tcp dport 2379 accept
        tcp dport 2381 ip saddr {fourth} accept
        tcp dport 2380 ip saddr != {fourth} accept
    }}
}}
END"""
"""Step 3."""
PROJECT = '[project]\nname = "{}"\nversion = "1.0"\nrequires-python = ">=3.11"\n'
"""Without the last line, hatchling would put py2.py3 into the wheel's name."""
SHOP = """
from paxos_rsm import Replicated, command, query

class Inventory(Replicated):
    stock: dict[str, int]

    @command
    def add(self, item: str, count: int) -> int:
        self.stock[item] = self.stock.get(item, 0) + count
        return self.stock[item]

"""
BANK = """
from paxos_rsm.machines.base import SimpleVersionedMachine

class Bank(SimpleVersionedMachine):
    code_version = {version}
    oldest_compatible_version = 1
    total = 0

    def apply(self, command, at):
        self.total += int(command)
        return self.query(b"")

    def query(self, request):
        return b"%d at version %d" % (self.total, self.cluster_version)

    def dump(self):
        return b"%d %d %d" % (self.total, self.cluster_version, self.time_ms)

    def load(self, state):
        self.total, self.cluster_version, self.time_ms = map(int, state.split())
"""
NAMES_THE_CALLER = {
    CLASS: f"from paxos_rsm.grpcio import caller_of\n{CLASS}",
    "Account(name=request.name": "Account(name=caller_of(context)",
}
DEPOSIT = """
import grpc, pathlib, sys, bank_pb2, bank_pb2_grpc

address, user = sys.argv[1:]
files = (pathlib.Path("paxos", each).read_bytes() for each in ("certs/ca.crt", f"{user}.key", f"{user}.crt"))
with grpc.secure_channel(address, grpc.ssl_channel_credentials(*files)) as channel:
    try:
        account = bank_pb2_grpc.BankStub(channel).Deposit(bank_pb2.DepositRequest(cents=1), timeout=60)
        print(account.name, account.cents)
    except grpc.RpcError as error:
        print(error.code().name)
"""
CALLER = """
import grpc, pathlib, sys, time, bank_pb2, bank_pb2_grpc

files = "certs/ca.crt", "callers/ann.key", "callers/ann.crt"
credentials = grpc.ssl_channel_credentials(*(pathlib.Path("paxos", each).read_bytes() for each in files))
while not pathlib.Path("enough").exists():
    for address in sys.argv[1:]:
        with grpc.secure_channel(address, credentials, [("grpc.use_local_subchannel_pool", 1)]) as channel:
            request = bank_pb2.DepositRequest(name="steady", cents=1)
            print(bank_pb2_grpc.BankStub(channel).Deposit(request, timeout=60).cents, flush=True)
        time.sleep(0.2)
"""
"""Calls each member in turn, with a new connection and without retries. Ends at the first failure."""
FILES_OF_THE_SERVICE = """cd /; find etc/paxos-rsm etc/default/paxos-rsm opt/paxos-rsm \\
    etc/systemd/system/paxos-rsm.service usr/local/bin/paxos-rsm var/lib/paxos-rsm/identity \\
    ! -path '*__pycache__*' ! -type d -printf '%p %i %C@\\n' | sort"""


class Reader(Operator):
    """Types the commands of the manual at a fourth machine, which administers the servers."""

    def __init__(self, computers):
        self.computers = computers
        self.fourth = computers.install("fourth")
        for name in SERVERS:
            self.buy(name)

    def buy(self, name):
        """Sets up a new machine with the firewall of the guide."""
        self.computers.install(name).type(FIREWALL.format(fourth=self.computers.addresses["fourth"]))

    def type(self, lines, code=0):
        lines = re.sub(r"(db\d)=10[\d.]+", lambda at: f"{at[1]}={self.computers.addresses[at[1]]}", lines)
        lines = re.sub(r"10\.0\.0\.(\d)", lambda at: self.computers.addresses[f"db{at[1]}"], lines)
        return self.fourth.type(f"[ ! -e paxos/admin.env ] || . paxos/admin.env\n{lines}", code)

    @contextmanager
    def in_another_terminal(self, lines):
        """Runs lines whose last one starts a server, and presses Ctrl-C when the block ends."""
        shell = [*self.fourth.shell, "-ec", lines]
        with subprocess.Popen(shell, stdin=subprocess.DEVNULL, start_new_session=True) as process:
            try:
                yield
            finally:
                os.killpg(process.pid, signal.SIGINT)


@pytest.fixture
def computers(tmp_path_factory):
    """A network for simulated machines. Skips the test if this machine cannot provide it."""
    skip_without_units()
    try:
        for program in ("prometheus", "nft", "curl"):
            command(program)
        # The machines reach no index of packages.
        pip = {"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": str(wheels("tls", "auth", "objects"))}
        made = Computers(tmp_path_factory.mktemp("page"), pip)  # the path of a socket must be short
    except (FaultUnavailable, Unavailable) as reason:
        pytest.skip(str(reason))
    with closing(made):
        yield made


@pytest.mark.timeout(1800)
def test_the_deployment_guide_and_the_runbook_work_as_written(computers, tell):
    reader = Reader(computers)
    dist = reader.fourth.path(f"{HOME}/dist")
    build(ROOT, dist)
    replace, restore, renew = (
        runbook(heading)[0]
        for heading in ("A machine or disk is lost", "All servers are lost", "Certificates expire")
    )

    began = time.monotonic()
    reader.deploy_the_store()
    tell(f"the steps of {PAGE}, until Prometheus and the first backup: {time.monotonic() - began:.0f} s")

    as_app = "--cert paxos/certs/app.crt --key paxos/certs/app.key"
    assert "permission denied" in reader.type(f"paxos-rsm put other 1 {as_app}", 1)
    assert reader.type("ssh db1 stat -c %U /var/lib/paxos-rsm/log") == "paxos-rsm\n"
    assert '"name":"PaxosNoLeader"' in reader.type("curl -s http://127.0.0.1:9090/api/v1/rules")

    # Keys were deleted.
    (undelete,) = runbook("Deleted keys")
    assert "to bring back: 1" in reader.type(f"paxos-rsm del app/ --prefix; {undelete}")
    reader.type("paxos-rsm undelete app/ --yes")

    # Diagnosis.
    for heading, words in (
        ("When something is wrong", "Everything is well"),
        ("Asking for help", "case-7.tar.gz"),
        ("A server does not start", "sound"),
    ):
        reader.wait_for(runbook(heading)[0], words)
    reader.type("ssh db1 systemctl start paxos-rsm")

    # The root password is lost.
    serve, reset, resume = runbook("The root password is lost")
    with reader.in_another_terminal(serve):
        reader.wait_for(f"echo new | {reset}", "Password updated")
    reader.type(resume)
    reader.wait_until_well()
    assert "no password user" in reader.type("paxos-rsm --user root:new user list", 1), "as the runbook says"

    # A copy of a directory has a value that the cluster lacks.
    copy, serve, compare, clean = runbook("Old copies and forked logs")
    reader.type(f"{copy}paxos-rsm put app/greeting changed --command-timeout 1m")
    with reader.in_another_terminal(serve):
        reader.wait_for(compare, "update app/greeting")
    reader.type(f"paxos-rsm import rejected.json\n{clean}ssh db1 systemctl start paxos-rsm")
    reader.wait_until_well()

    # A machine burns down, and its successor has another address.
    reader.buy("db2")
    reader.wait_for("paxos-rsm doctor", "db2 does not answer")
    reader.follow(reader.type(inline(RUNBOOK, "paxos-rsm setup db2=")), "paxos-rsm member update")
    reader.type(replace)
    reader.type(renew)
    reader.wait_until_well()

    # All certificates have expired, and the servers were restarted.
    expire = (
        f"for name in {SERVERS}: issue(Path('paxos/certs'), name, [name, {computers.addresses}[name]], 0)"
    )
    imports = "from pathlib import Path; from paxos_rsm.net.tls.certificates import issue"
    reader.type(f'/opt/paxos-rsm/bin/python -c "{imports}\n{expire}"')
    for name in SERVERS:
        reader.type(f"cp paxos/certs/{name}.* paxos/{name}; sh paxos/{name}/install.sh {name}")
        reader.type(f"ssh {name} systemctl restart paxos-rsm")
    reader.wait_for("paxos-rsm doctor", "expired")
    reader.type(renew)
    reader.wait_until_well()

    # An upgrade keeps the settings of the operator.
    for name in SERVERS:
        computers[name].type("cd /etc/default; echo PAXOS_RSM_LOG_FORMAT=json >> paxos-rsm")
    settings = reader.type("ssh db1 cat /etc/default/paxos-rsm")
    renumber(*dist.iterdir(), "99.0")
    reader.type(*section(MEMBERS, "Upgrade"))
    assert reader.type("for host in $SERVERS; do ssh $host paxos-rsm --version; done").count(" 99.0") == 3
    assert reader.type("ssh db1 cat /etc/default/paxos-rsm") == settings
    assert computers["db1"].services["paxos-rsm"].log().splitlines()[-1].startswith("{")
    reader.wait_until_well()

    # Two disks are lost.
    reader.type(
        "for host in db2 db3; do ssh $host 'systemctl stop paxos-rsm; rm -r /var/lib/paxos-rsm'; done"
    )
    stop, preview, force, resume = runbook("A majority is")
    reader.type(stop)
    assert "nothing was changed" in reader.type(preview, 1)
    reader.type(force)
    reader.type(resume)
    reader.wait_for("paxos-rsm get app/greeting", "hello")
    for members, name in enumerate(SERVERS[1:], 2):
        add = re.sub(r"10\.[\d.]+", computers.addresses[name], inline(RUNBOOK, "paxos-rsm member add"))
        reader.type("\n".join([add, *replace.splitlines()[1:]]).replace("db2", name))
        reader.wait_for(VOTERS, f"{members}\n")
    reader.wait_until_well()

    # A fourth server joins.
    reader.buy("db4")
    reader.type(*section(MEMBERS, "Add a member"))
    reader.type(renew)
    reader.wait_until_well(4)

    # All servers go back to a backup.
    reader.type("paxos-rsm backup --to /var/lib/paxos-rsm-backup; paxos-rsm put app/greeting later")
    reader.type(restore)
    reader.wait_until_well(4)
    assert reader.type(f"paxos-rsm get app/greeting {as_app}") == "app/greeting\nhello\n"
    assert "Error reading file" not in reader.fourth.services["prometheus"].log(), "a renewal hid its targets"

    # A member is replaced on its own machine, and the fourth server leaves.
    reader.type("ssh db2 systemctl stop paxos-rsm")
    reader.wait_for("paxos-rsm doctor", "db2 does not answer")
    reader.type(*section(MEMBERS, "Replace a member"))
    reader.wait_until_well(4)
    reader.type("ssh db2 test -d /var/lib/paxos-rsm/set-aside")
    reader.type(*section(MEMBERS, "Remove a member"))
    reader.type(renew)
    reader.wait_until_well()


@pytest.mark.timeout(900)
def test_objects_are_deployed_and_changed(computers, tmp_path):
    reader = Reader(computers)
    build(ROOT, reader.fourth.path(f"{HOME}/dist"))
    reader.deploy_the_store()
    (declared,) = section(PAGE, "Objects")
    deploy = section(PAGE, "Deploy a change")[2].replace("bank-1.1", "shop-1.0")
    (tmp_path / "pyproject.toml").write_text(PROJECT.format("shop") + declared)

    # Deploys the package, and then a version with another query. The objects keep their state.
    for more in ("", "    @query\n    def motto(self) -> str:\n        return 'new'\n"):
        (tmp_path / "shop.py").write_text(SHOP + more)
        build(tmp_path, reader.fourth.path(HOME))
        reader.type(deploy)
        reader.wait_for("paxos-rsm call ids add", "2\n" if more else "1\n")
        output = reader.type("paxos-rsm call shop add bolt 3; paxos-rsm status")
        assert output.startswith("6\n" if more else "3\n")
        assert "Object carts/  shop:Inventory  0 objects" in output
    reader.type(inline(PAGE, "paxos-rsm role grant-permission app readwrite objects/"))
    as_app = "--cert paxos/certs/app.crt --key paxos/certs/app.key"
    assert reader.type(f"paxos-rsm call shop motto {as_app}") == '"new"\n'
    assert re.findall(r"Object (\S+)", reader.type(f"paxos-rsm status {as_app}")) == ["shop"]


@pytest.mark.timeout(1800)
def test_a_state_machine_is_deployed_backed_up_upgraded_and_repaired(computers, tmp_path):
    def build_bank(version):
        (tmp_path / "pyproject.toml").write_text(PROJECT.format("bank"))
        (tmp_path / "bank.py").write_text(BANK.format(version=version))
        build(tmp_path, reader.fourth.path(HOME))

    def submit(number):
        return reader.type(f"paxos-rsm submit {number} --command-timeout 1m").strip()

    reader = Reader(computers)
    build(ROOT, reader.fourth.path(f"{HOME}/dist"))
    roll_out = section(PAGE, "Deploy a change")[2].replace("bank-1.1", "bank-1.0")
    copy, show, save = runbook("Replay the log")
    restore = runbook("All servers are lost")[0].partition("\n")[2]

    build_bank(1)
    for step in steps_of_the_bank():
        reader.type(step.replace("--service-port 2382", ""))
    reader.wait_until_well()
    reader.wait_for("ls /var/lib/paxos-rsm-backup", ".db")
    assert submit(1) == "1 at version 1"
    assert reader.type("ls /etc/prometheus/paxos").split() == ["alerts.yml", "targets.json"]
    assert "only for monitoring" in reader.type(f"curl -sS http://{computers.addresses['db1']}:2381/log")

    build_bank(2)
    reader.type(roll_out)
    reader.wait_for("paxos-rsm submit 0", "1 at version 2")
    reader.wait_for("promtool query instant http://127.0.0.1:9090 'sum(paxos_rsm_cluster_version)'", "=> 6 @")

    # A wrong command is undone, and a later one stays.
    submit(500)
    submit(20)
    reader.wait_for(f"paxos-rsm query '' --endpoints https://{computers.addresses['db1']}:2379", "521")
    reader.type(copy)
    (wrong,) = re.findall(r"(\S+) > b'500'", reader.type(show))
    reader.type(save.replace("41.2", wrong))
    reader.type("backup=repaired.db\n" + restore)
    reader.wait_until_well()
    assert submit(0) == "21 at version 2"


@pytest.mark.timeout(900)
def test_the_bank_of_the_earlier_pages_is_deployed_and_changed(computers, tmp_path):
    reader = Reader(computers)
    build(ROOT, reader.fourth.path(f"{HOME}/dist"))
    issue, call = section(PAGE, "Call the service")
    change, try_out, roll_out, refused = section(PAGE, "Deploy a change")
    write_bank(tmp_path, "change")
    package(tmp_path, "1.0", reader.fourth.path(HOME))
    for host in SERVERS:
        computers[host].type("nft add rule inet page input tcp dport 2382 accept")
    for step in (*steps_of_the_bank(), issue):
        reader.type(step)
    reader.wait_until_well()
    reader.console(call)

    edit(tmp_path, Step("diff", change, saved_as="", appended_to=""))
    package(tmp_path, "1.1", reader.fourth.path(HOME))
    assert "no differences" in reader.type(try_out)
    reader.type(roll_out)
    reader.console(refused)
    assert '"cents": "5"' in reader.type("paxos-rsm call Bank GetAccount name=ann")
    reader.wait_until_well()


@pytest.mark.timeout(1200)
def test_a_service_is_deployed_called_upgraded_and_restored(computers, tmp_path):
    def build_bank(version, edits):
        release(project := tmp_path / version, edits)
        package(project, version, reader.fourth.path(HOME))

    def deposit(host, port, user):
        python = "GRPC_VERBOSITY=NONE PYTHONPATH=$(ls bank-1.0-*.whl) /opt/paxos-rsm/bin/python"
        return reader.type(f"{python} deposit.py {computers.addresses[host]}:{port} {user}").strip()

    reader = Reader(computers)
    build(ROOT, reader.fourth.path(f"{HOME}/dist"))
    issue, call = section(PAGE, "Call the service")
    _, try_out, roll_out, _ = section(PAGE, "Deploy a change")
    build_bank("1.0", NAMES_THE_CALLER)
    reader.fourth.write(f"{HOME}/deposit.py", DEPOSIT)
    for host in SERVERS:
        # Open the peer port too, so that the refusal comes from the server and not from the firewall.
        computers[host].type("nft add rule inet page input tcp dport '{ 2380, 2382 }' accept")
    for step in (*steps_of_the_bank(), issue):
        reader.type(step)
    reader.console(call)
    assert "caller ann" in reader.type("paxos-rsm log")
    reader.wait_until_well()

    (pack,) = re.findall("`(openssl pkcs12 [^`]*)`", (ROOT / "docs/operate/monitor.md").read_text())
    browser = "curl -sS --cacert paxos/certs/ca.crt --cert-type P12 --cert root.p12:secret"
    assert "<html" in reader.type(
        f"{pack} -passout pass:secret; {browser} https://{computers.addresses['db1']}:2379/"
    )

    for cents, host in enumerate(SERVERS, 1):
        assert deposit(host, 2382, "callers/ann") == f"ann {cents}"
        assert deposit(host, 2379, "callers/ann") == deposit(host, 2380, "callers/ann") == "UNAVAILABLE"
    # Both ports answer the right certificate. The client port names no caller, and the peer port has no bank.
    assert deposit("db1", 2379, "certs/root") == "UNAUTHENTICATED"
    assert deposit("db1", 2380, "certs/db2") == "UNIMPLEMENTED"
    assert deposit("db1", 2382, "certs/root") == "UNAVAILABLE"

    build_bank("1.1", {**NAMES_THE_CALLER, "    def Transfer(": "    code_version = 2\n\n    def Transfer("})
    assert "no differences" in reader.type(try_out)
    reader.type(roll_out)
    reader.wait_for("promtool query instant http://127.0.0.1:9090 'sum(paxos_rsm_cluster_version)'", "=> 6 @")
    assert "so did `load`" in reader.type(
        "paxos-rsm backup --to /var/lib/paxos-rsm-backup --machine bank:Bank"
    )
    assert deposit("db1", 2382, "callers/ann") == "ann 4"  # root's aborted deposit was undone
    reader.type(runbook("All servers are lost")[0])
    reader.wait_until_well()
    assert deposit("db2", 2382, "callers/ann") == "ann 4"

    versions = "    code_version = oldest_compatible_version = 3\n\n    def Transfer("
    build_bank("2.0", {**NAMES_THE_CALLER, "    def Transfer(": versions})
    reader.wait_for("paxos-rsm status -w json | grep -o '\"applied_slot\": *[0-9]*' | uniq -c", " 3 ")
    reader.type(roll_out.replace("bank-1.1", "bank-2.0"))
    reader.wait_for("promtool query instant http://127.0.0.1:9090 'sum(paxos_rsm_cluster_version)'", "=> 9 @")
    assert deposit("db3", 2382, "callers/ann") == "ann 5"


@pytest.mark.timeout(1800)
def test_a_named_cluster_leaves_the_service_of_the_previous_release_alone(computers, tmp_path, tell):
    def servers_of_the_service():
        return [(each.services["paxos-rsm"].process.pid, each.type(FILES_OF_THE_SERVICE)) for each in servers]

    def token():
        as_app = "--cert paxos-keys/certs/app.crt --key paxos-keys/certs/app.key --command-timeout 1m"
        return int(reader.type(f"paxos-rsm-keys {as_app} lock app/job printenv PAXOS_RSM_LOCK_REV"))

    reader = Reader(computers)
    servers, dist = [computers[name] for name in SERVERS], reader.fourth.path(f"{HOME}/dist")
    first_step = deploy_an_older_service(reader, tmp_path)
    before = servers_of_the_service()
    (add,) = section(PAGE, "A second cluster")
    users = for_keys(section(PAGE, "Create the users")[0])
    restore = for_keys(runbook("All servers are lost")[0])
    upgrade = for_keys(*section(MEMBERS, "Upgrade"))
    remove = for_keys(*section(PAGE, "Remove a cluster"))
    shutil.move(*dist.iterdir(), reader.fourth.path(HOME))
    build(ROOT, dist)
    reader.type(f"{first_step}systemctl restart paxos-rsm-backup")
    reader.fourth.write(f"{HOME}/caller.py", CALLER)
    call = "PYTHONPATH=$(ls bank-*.whl) exec /opt/paxos-rsm/bin/python caller.py "
    call += " ".join(f"{computers.addresses[name]}:2382" for name in SERVERS)
    with subprocess.Popen([*reader.fourth.shell, "-ec", call], stdout=subprocess.PIPE, text=True) as caller:
        try:
            assert caller.stdout.readline() == "1\n"

            # Two mistakes: no name, and the ports of the service.
            machines = add.partition(" --")[0]
            for flags, words in (
                ("--to unnamed", "--cluster NAME"),
                ("--to same-ports --cluster keys", "has the port"),
            ):
                reader.type(f"{machines} {flags}")
                assert words in reader.type(f"sh {flags.split()[1]}/db1/install.sh db1 dist/*.whl", 1)

            for step in (add, users):
                reader.type(step)
            reader.wait_for("paxos-rsm-keys doctor", "Everything is well")
            jobs = "promtool query instant http://127.0.0.1:9090 'count(sum by (job) (up) == 3)'"
            reader.wait_for(jobs, "=> 2 @")
            assert reader.type("ssh db1 stat -c %U /var/lib/paxos-rsm-keys/log") == "paxos-rsm-keys\n"
            assert "user name not found" in reader.type("ssh db1 paxos-rsm-keys put app/a 1", 1), "not root"

            renumber(*dist.iterdir(), "99.0")
            reader.type(upgrade)
            versions = "for host in $SERVERS; do ssh $host {} --version; done"
            assert reader.type(versions.format("paxos-rsm-keys")) == "paxos-rsm 99.0\n" * 3
            assert reader.type(versions.format("paxos-rsm")) == f"paxos-rsm {VERSION}\n" * 3

            # The runbook replaces a member, with the names changed.
            reader.wait_for("paxos-rsm-keys doctor", "Everything is well")
            reader.type("ssh db2 'systemctl stop paxos-rsm-keys; rm -r /var/lib/paxos-rsm-keys'")
            reader.type(for_keys(runbook("A machine or disk is lost")[0]))
            reader.wait_for(VOTERS.replace("rsm", "rsm-keys"), "3\n")

            reader.type("paxos-rsm-keys put app/a saved --command-timeout 1m")
            reader.type(
                "paxos-rsm-keys backup --to /var/lib/paxos-rsm-keys-backup; paxos-rsm-keys put app/a lost"
            )
            earlier = token()
            reader.type(restore)
            assert reader.type("paxos-rsm-keys get app/a") == "app/a\nsaved\n"
            assert token() > earlier

            reader.type(f"sed -i '/paxos-keys-etcd/,$d' /etc/prometheus/prometheus.yml\n{remove}")
            for each in servers:
                assert each.type("find /etc /opt /usr/local/bin -maxdepth 3 -name 'paxos*-keys*'") == ""
            assert reader.type("find /etc -path '*paxos*-keys*' ! -type d") == ""
        finally:
            reader.type("touch enough")
        answers = caller.stdout.read().split()
    assert caller.returncode == 0, "a call of the service has failed"
    assert answers == [str(cents) for cents in range(2, len(answers) + 2)]
    assert servers_of_the_service() == before
    reader.wait_for("paxos-rsm doctor", "Everything is well")
    targets = """curl -sS http://127.0.0.1:9090/api/v1/targets | grep -o '"health":"[a-z]*"' | uniq -c"""
    reader.wait_for(targets, ' 3 "health":"up"')
    tell(f"the service answered all {len(answers) + 1} calls beside the steps of {PAGE}")


def deploy_an_older_service(reader, folder):
    """Follows the guide of a service with the previous release. Returns the guide's step 1."""
    build_release(VERSION, COMMIT, folder / "older", reader.fourth.path(f"{HOME}/dist"))
    steps = steps_of_the_bank()
    release(project := folder / "bank")
    package(project, "1.0", reader.fourth.path(HOME))
    for host in SERVERS:
        reader.computers[host].type("nft add rule inet page input tcp dport '{ 2382, 2479, 2480 }' accept")
    for step in (*steps, "paxos-rsm cert --to paxos/callers --user ann"):
        reader.type(step)
    return steps[0]
