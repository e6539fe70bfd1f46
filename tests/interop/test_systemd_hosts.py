"""The deployment pages and the runbook, as written, on machines with a real systemd, journal, ssh and Prometheus.

Only the addresses differ.
"""

import json
import os
import re
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

import pytest

from tests.compatibility import COMMIT, VERSION
from tests.integration.deployment.namespaces import SUBNET
from tests.integration.services.bank import CLASS, release
from tests.integration.terminal import typed
from tests.integration.waiting import eventually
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
from tests.interop.programs import Unavailable
from tests.interop.systemd_hosts import ADDRESSES, SystemdHosts
from tests.manual import ROOT

pytestmark = pytest.mark.timeout(1800)

PROMETHEUS = "curl -sS http://127.0.0.1:9090/api/v1"
QUERY = "promtool query instant http://127.0.0.1:9090"
DATA = "/var/lib/paxos-rsm"
DISK = "mkdir /data; mount -t tmpfs tmpfs /data; mkdir -p /data/paxos/lost+found"
"""Another file system, whose folder for the server looks like the root of a new disk."""
ERRORS = "journalctl -o cat -p err -t paxos-rsm"
INSTALL_AGAIN = "paxos-rsm setup; for host in $SERVERS; do sh paxos/$host/install.sh $host; done"
PAUSING_VERSION = {CLASS: f"{CLASS}    code_version = 2\n"}
SLOW_MIGRATION = """
import time

def migrate(state):
    time.sleep(60)
    state["cents"]["migrated"] = 7
    return state

"""
SHORT_WATCHDOG = "[Service]\nWatchdogSec=20s\n"
"""Lets a conversion of a minute stand for one that outlasts the unit's watchdog."""
STEADY_CALLER = """
import grpc, os, pathlib, sys, time, uuid, bank_pb2, bank_pb2_grpc
from paxos_rsm.grpcio import FailoverChannel

files = "certs/ca.crt", "callers/ann.key", "callers/ann.crt"
credentials = grpc.ssl_channel_credentials(*(pathlib.Path("paxos", each).read_bytes() for each in files))
options = [("grpc.max_reconnect_backoff_ms", 2000)]
channels = [grpc.secure_channel(address, credentials, options) for address in sys.argv[1:]]
bank = bank_pb2_grpc.BankStub(FailoverChannel(channels))

def deposit():
    key = [("idempotency-key", uuid.uuid4().hex)]
    while True:
        try:
            return bank.Deposit(bank_pb2.DepositRequest(name="steady", cents=1), timeout=300, metadata=key)
        except grpc.RpcError as error:
            if error.code() != grpc.StatusCode.UNAVAILABLE or "REPEATS" not in os.environ:
                raise

while not pathlib.Path("enough").exists():
    began = time.monotonic()
    account = deposit()
    print(account.cents, time.monotonic() - began, flush=True)
    time.sleep(0.1)
"""
"""Prints the balance and the seconds of each call, which has an idempotency key. Ends at the first failure."""


class Admin(Operator):
    def __init__(self, hosts):
        self.hosts = hosts
        self.home = hosts["admin"].path("/root")

    def type(self, lines, code=0):
        lines = re.sub(r"10\.0\.0(?=\.\d)", SUBNET, lines)
        return self.hosts["admin"].type(f"[ ! -e paxos/admin.env ] || . paxos/admin.env\n{lines}", code)

    def build_bank(self, project, version, edits):
        """Builds the bank's wheel in the new folder ``project``, and copies it to the admin machine."""
        release(project, edits)
        package(project, version, self.home)

    @contextmanager
    def steady_caller(self, *, repeats=False):
        """Calls the bank throughout the block, and checks that each call ran once.

        Yields a list, which has the seconds of each call after the block. With ``repeats``, a call outlasts the retries
        of its channel.
        """
        (self.home / "caller.py").write_text(STEADY_CALLER)
        python = "PYTHONPATH=$(ls bank-1.0-*.whl) /opt/paxos-rsm/bin/python"
        if repeats:
            python = f"REPEATS=1 {python}"
        addresses = " ".join(f"{ADDRESSES[name]}:2382" for name in SERVERS)
        waits_s = []
        with ThreadPoolExecutor() as pool:
            caller = pool.submit(self.type, f"{python} caller.py {addresses} > answers")
            try:
                eventually(lambda: caller.done() or self.type("cat answers || true").startswith("1 "), "call")
                yield waits_s
            finally:
                self.type("touch enough")
        caller.result()
        for count, line in enumerate((self.home / "answers").read_text().splitlines(), 1):
            cents, seconds = line.split()
            assert int(cents) == count
            waits_s.append(float(seconds))
        account = self.type("""paxos-rsm call Bank GetAccount '{"name": "steady"}'""")
        assert int(json.loads(account)["cents"]) == len(waits_s)

    def critical_alerts(self):
        """Returns the names of the critical alerts that fire."""
        alerts = json.loads(self.type(f"{PROMETHEUS}/alerts"))["data"]["alerts"]
        firing = [each["labels"] for each in alerts if each["state"] == "firing"]
        return {each["alertname"] for each in firing if each["severity"] == "critical"}

    def check_that_empty_disks_found_nothing(self):
        """Empties all data directories, installs the folders again, and starts the servers."""
        self.type(f"for host in $SERVERS; do ssh $host 'systemctl stop paxos-rsm; rm -r {DATA}'; done")
        self.type(INSTALL_AGAIN)
        self.type("for host in $SERVERS; do ssh $host systemctl start --no-block paxos-rsm; done")
        for name in SERVERS:
            self.wait_for(f"ssh {name} {ERRORS}", "new-cluster")
            assert self.type(f"ssh {name} ls {DATA}") == ""

    def units(self, field, unit="paxos-rsm"):
        """Returns a property of a unit on each server."""
        return [self.hosts[name].type(f"systemctl show -P {field} {unit}").strip() for name in SERVERS]


@pytest.fixture
def admin(tmp_path_factory):
    """The admin machine and three servers, all with a fresh system."""
    try:
        with closing(SystemdHosts(tmp_path_factory.mktemp("hosts"))) as hosts:
            hosts.boot("admin", *SERVERS)
            yield Admin(hosts)
    except Unavailable as reason:
        pytest.skip(f"the pages do NOT run under real systemd: {reason}")


def test_a_store_on_data_disks_reports_its_trouble_and_is_repaired(admin, tell):
    build(ROOT, admin.home / "dist")
    (bind,), (remove,) = section(PAGE, "A data disk"), section(PAGE, "Remove a cluster")
    for name in SERVERS:
        admin.hosts[name].type(DISK)
    admin.type(f"SERVERS='{' '.join(SERVERS)}'\n{bind}")
    admin.deploy_the_store()
    assert admin.type("ssh db1 stat -c %U /data/paxos/log") == "paxos-rsm\n"
    assert admin.critical_alerts() == set()

    # The journal knows a warning from information.
    admin.type("paxos-rsm log-level debug")
    warnings = "ssh db1 journalctl -q -o cat -p warning -t paxos-rsm"
    admin.wait_for(warnings, "the log level changes")
    assert all(
        re.match(r"time=\S+ level=(warning|error) ", line) for line in admin.type(warnings).splitlines()
    )
    assert "ready to serve" in admin.type("ssh db1 journalctl -p info..info -t paxos-rsm")

    # All members stop.
    admin.type("paxos-rsm backup --to /var/lib/paxos-rsm-backup; paxos-rsm put app/greeting later")
    began = time.monotonic()
    admin.type("for host in $SERVERS; do ssh $host systemctl stop paxos-rsm; done")
    eventually(lambda: "PaxosClusterDown" in admin.critical_alerts(), "critical alert", 300)
    tell(
        f"PaxosClusterDown fired {time.monotonic() - began:.0f} s after the first of all members was stopped"
    )

    # Without a recent backup, the job tries at once.
    admin.type("mv /var/lib/paxos-rsm-backup/*.db .; systemctl restart paxos-rsm-backup")
    admin.wait_for("journalctl -o cat -p err -t paxos-rsm-backup", "Error: ")
    admin.type("systemctl stop paxos-rsm-backup; mv ./*.db /var/lib/paxos-rsm-backup")

    # The members go back to a backup.
    admin.type(runbook("All servers are lost")[0])
    admin.wait_for("paxos-rsm get app/greeting", "hello")
    admin.type("systemctl start paxos-rsm-backup")
    admin.wait_until_well()
    assert admin.type(f"ssh db1 findmnt -no FSTYPE {DATA}") == "tmpfs\n"
    assert "sound" in admin.type(f"ssh db1 paxos-rsm verify {DATA}/set-aside/1")
    eventually(lambda: not admin.critical_alerts(), "end of the alert")

    # Two disks are replaced by empty ones, and the third server rescues the cluster.
    admin.type(f"for host in db2 db3; do ssh $host 'systemctl stop paxos-rsm; rm -r {DATA}/*'; done")
    stop, preview, force, resume = runbook("A majority is")
    admin.type(stop)
    assert "nothing was changed" in admin.type(preview, 1)
    admin.type(force)
    admin.type(resume)
    admin.wait_for("paxos-rsm get app/greeting", "hello")
    replace = runbook("A machine or disk is lost")[0]
    for members, name in enumerate(SERVERS[1:], 2):
        add = "\n".join([inline(RUNBOOK, "paxos-rsm member add"), *replace.splitlines()[1:]])
        admin.type(re.sub(r"10\.[\d.]+", ADDRESSES[name], add).replace("db2", name))
        admin.wait_for(VOTERS, f"{members}\n")
    admin.wait_until_well()

    # One disk is replaced.
    admin.type(f"ssh db2 'systemctl stop paxos-rsm; rm -r {DATA}/*; mkdir {DATA}/lost+found'")
    admin.type(replace)
    admin.wait_until_well()

    # A removed member stops restarting.
    admin.type("paxos-rsm member remove db3")
    admin.wait_for("ssh db3 systemctl show -P ActiveState paxos-rsm", "failed")
    assert admin.units("ExecMainStatus")[2] == "128"
    assert "removed" in admin.type("ssh db3 journalctl -o cat -p err -t paxos-rsm")

    admin.type(f"sed -i '/job_name: paxos-etcd/,$d' /etc/prometheus/prometheus.yml\n{remove}")
    assert admin.units("LoadState") == ["not-found"] * 3
    assert admin.type("ls /etc/prometheus/paxos; systemctl is-active prometheus") == "alerts.yml\nactive\n"
    admin.type(f"ssh db1 test -e {DATA}/identity")


def test_an_installation_founds_its_cluster_once(admin):
    build(ROOT, admin.home / "dist")
    install, *_ = section(PAGE, "Set up the cluster")
    admin.type(install)

    # The installation can be repeated before the first start, and after it.
    admin.type(f"paxos-rsm setup db1={ADDRESSES['db1']}; sh paxos/db1/install.sh db1 dist/*.whl")
    admin.type(INSTALL_AGAIN)
    admin.type("ssh db1 systemctl start paxos-rsm")
    admin.wait_for("paxos-rsm put app/greeting hello", "OK")
    admin.type(INSTALL_AGAIN)
    admin.type(f"ssh db1 test ! -e {DATA}/new-cluster")

    # The cluster grows. The settings of its founder still list only that server.
    (add,) = section(MEMBERS, "Add a member")
    for members, name in enumerate(SERVERS[1:], 2):
        admin.type(re.sub(r"10\.[\d.]+", ADDRESSES[name], add).replace("db4", name))
        admin.wait_for(VOTERS, f"{members}\n")

    # The founder loses its disk. It founds nothing, even with the state that release 0.13.0 has installed.
    admin.type(f"ssh db1 'systemctl stop paxos-rsm; rm -r {DATA}'")
    assert "failed" in admin.type("ssh db1 systemctl start paxos-rsm", 1)
    admin.wait_for(f"ssh db1 {ERRORS}", "Mount the data disk")
    admin.type("ssh db1 sed -i s/STATE=existing/STATE=new/ /etc/default/paxos-rsm")
    admin.wait_for(f"ssh db1 {ERRORS}", "member replace db1")
    admin.type("ssh db1 systemctl stop paxos-rsm")
    admin.type(runbook("A machine or disk is lost")[0].replace("db2", "db1"))
    admin.wait_for(VOTERS, "3\n")
    admin.wait_for("paxos-rsm get app/greeting --endpoints https://db1:2379", "hello")

    # After the loss of all disks, only a restore brings a cluster back.
    admin.type("paxos-rsm backup --to /var/lib/paxos-rsm-backup")
    admin.check_that_empty_disks_found_nothing()
    admin.type(runbook("All servers are lost")[0])
    admin.wait_for("paxos-rsm get app/greeting", "hello")


def test_an_upgraded_installation_founds_no_cluster_on_empty_disks(admin, tmp_path):
    dist = admin.home / "dist"
    build_release(VERSION, COMMIT, tmp_path / "older", dist)
    admin.deploy_the_store()
    dist.rename(admin.home / "older")
    build(ROOT, dist)
    renumber(*dist.iterdir(), "99.0")

    admin.type(*section(MEMBERS, "Upgrade"))
    admin.wait_until_well()
    assert admin.type("paxos-rsm get app/greeting") == "app/greeting\nhello\n"
    admin.check_that_empty_disks_found_nothing()

    # A new plan founds a new cluster.
    machines = " ".join(f"{name}={ADDRESSES[name]}" for name in SERVERS)
    admin.type(f"paxos-rsm setup --new {machines}\n{INSTALL_AGAIN}")
    admin.type("for host in $SERVERS; do ssh $host systemctl restart paxos-rsm; done")
    admin.wait_for(VOTERS, "3\n")
    assert admin.type("paxos-rsm get app/greeting") == ""


def test_an_upgrade_restarts_the_servers_and_a_named_cluster_runs_beside_them(admin, tmp_path):
    dist = admin.home / "dist"
    build_release(VERSION, COMMIT, tmp_path / "older", dist)
    admin.deploy_the_store()
    dist.rename(admin.home / "older")
    build(ROOT, dist)
    renumber(*dist.iterdir(), "99.0")
    (upgrade,) = section(MEMBERS, "Upgrade")
    admin.type("sed -i s/PaxosClusterDown/EarlierAlert/ /etc/prometheus/paxos/alerts.yml")
    admin.type("systemctl restart prometheus")
    admin.wait_for(f"{PROMETHEUS}/rules", "EarlierAlert")

    # A refusal stops no server.
    before = admin.units("MainPID")
    admin.type("ssh db1 sed -i.saved /END/d /etc/default/paxos-rsm")
    assert "needs both lines" in admin.type(upgrade)
    admin.type("ssh db1 mv /etc/default/paxos-rsm.saved /etc/default/paxos-rsm")
    admin.type("ssh db1 '/opt/paxos-rsm/bin/pip uninstall -qy rich; sed -i s/wheels/nothing/ /etc/pip.conf'")
    assert "pip cannot install" in admin.type(upgrade)
    admin.type("ssh db1 sed -i s/nothing/wheels/ /etc/pip.conf")
    assert admin.units("MainPID") == before

    admin.type(upgrade)
    admin.wait_until_well()
    assert set(admin.units("MainPID")).isdisjoint(before)
    for name in SERVERS:
        admin.wait_for(f"ssh {name} journalctl -t paxos-rsm", "version=99.0")
    assert admin.units("SyslogIdentifier") == ["paxos-rsm"] * 3
    admin.wait_for(f"{PROMETHEUS}/rules", "PaxosClusterDown")

    # The named cluster leaves the other one running.
    before = admin.units("MainPID")
    admin.type(*section(PAGE, "A second cluster"))
    admin.type(for_keys(section(PAGE, "Create the users")[0]))
    restore = for_keys(runbook("All servers are lost")[0])
    remove = for_keys(*section(PAGE, "Remove a cluster"))
    admin.wait_for("paxos-rsm-keys doctor", "Everything is well")
    admin.type("paxos-rsm-keys log-level debug")
    admin.wait_for("ssh db1 journalctl -p warning -t paxos-rsm-keys", "the log level changes")
    assert "the log level changes" not in admin.type("ssh db1 journalctl -t paxos-rsm")
    admin.type("paxos-rsm-keys put app/a saved; paxos-rsm-keys backup --to /var/lib/paxos-rsm-keys-backup")
    admin.type(f"paxos-rsm-keys put app/a lost\n{restore}")
    renumber(*dist.iterdir(), "99.1")
    admin.type(for_keys(upgrade))
    for name in SERVERS:
        admin.wait_for(f"ssh {name} journalctl -t paxos-rsm-keys", "version=99.1")
    admin.wait_for("paxos-rsm-keys doctor", "Everything is well")
    assert admin.type("paxos-rsm-keys get app/a") == "app/a\nsaved\n"
    admin.type(f"sed -i '/paxos-keys-etcd/,$d' /etc/prometheus/prometheus.yml\n{remove}")
    assert admin.units("MainPID") == before

    # The store goes back to the previous release.
    admin.type("rm -r dist; mv older dist")
    for name in SERVERS:
        admin.type(inline(MEMBERS, "sh paxos/db1/install.sh --restart").replace("db1", name))
        admin.wait_for("paxos-rsm endpoint health && echo all are ready", "all are ready")
        assert admin.type(f"ssh {name} paxos-rsm --version") == f"paxos-rsm {VERSION}\n"
    assert admin.type("paxos-rsm get app/greeting") == "app/greeting\nhello\n"


def test_a_service_is_deployed_and_upgraded_and_its_unit_waits_for_the_disk(admin, tmp_path, tell):
    def power_cycle(host):
        host.power_off()
        host.power_on()
        host.wait_until_booted()

    build(ROOT, admin.home / "dist")
    issue, first_call = section(PAGE, "Call the service")
    _, try_out, roll_out, _ = section(PAGE, "Deploy a change")
    deposit = "    def Deposit(self, request: DepositRequest, context: ServiceContext) -> Account:\n"
    printing = {deposit: f"{deposit}        print(request.name)\n"}
    admin.build_bank(tmp_path / "first", "1.0", printing)
    db3 = admin.hosts["db3"]
    admin.type(f"SERVERS=db3\n{section(PAGE, 'A data disk')[0]}")
    for step in (*steps_of_the_bank(), issue):
        admin.type(step)
    admin.console(first_call)
    admin.wait_until_well()

    # A caller's text does not choose its priority.
    (call,) = typed(first_call)
    admin.type(call.replace('"ann"', r'"<0>one\n<0>two"'))
    admin.wait_for("ssh db1 journalctl -o cat -p info..info -t paxos-rsm", "<0>one\n<0>two\n")
    assert admin.type("ssh db1 journalctl -q -p crit -t paxos-rsm") == ""

    # No server stops for code that cannot be imported by the service's account.
    before = admin.units("MainPID")
    admin.build_bank(tmp_path / "broken", "1.1", {CLASS: f"open('/etc/shadow')\n{CLASS}"})
    assert "PermissionError" in admin.type(roll_out, 1)
    assert admin.units("MainPID") == before

    # A new version pauses the service, and no call fails.
    admin.build_bank(tmp_path / "second", "1.1", {**printing, **PAUSING_VERSION})
    assert "no differences" in admin.type(try_out)
    programs = "for host in $SERVERS; do ssh $host 'stat -c %i /opt/paxos-rsm'; done"
    inodes_before = admin.type(programs).split()
    with admin.steady_caller() as waits_s:
        admin.type(roll_out)
        load = os.getloadavg()[0]
        admin.wait_for(f"{QUERY} 'sum(paxos_rsm_cluster_version)'", "=> 6 @")
    tell(
        f"the longest of {len(waits_s)} calls beside the install loop of {PAGE} waited {max(waits_s):.1f} s"
        f" (load average {load:.1f} on {os.cpu_count()} cores)"
    )
    for before, after in zip(inodes_before, admin.type(programs).split(), strict=True):
        assert before != after, "the prepared copy has not replaced the program"

    # The members go back to a backup of the new version.
    admin.type(f"paxos-rsm backup --to /var/lib/paxos-rsm-backup\n{call}")
    admin.type(runbook("All servers are lost")[0])
    assert '{"name":"ann","cents":"10"}' in admin.type(call)

    # The server starts at boot, but not without its disk.
    power_cycle(db3)
    admin.wait_until_well()
    db3.type("systemctl stop paxos-rsm; sed -i 's/none bind/ext4 defaults/' /etc/fstab")
    power_cycle(db3)
    assert "dependency" in db3.type("systemctl start paxos-rsm", 1)
    assert db3.type(f"ls {DATA}") == ""

    # Another directory needs a setting of the unit, and the error names it.
    db3.type(
        "rm /etc/fstab; echo PAXOS_RSM_DATA_DIR=/data/paxos >> /etc/default/paxos-rsm; systemctl daemon-reload"
    )
    db3.type("systemctl start paxos-rsm", 1)
    admin.wait_for("ssh db3 journalctl -o cat -p err -t paxos-rsm", "ReadWritePaths")
    override = "[Unit]\nRequiresMountsFor=/data/paxos\n[Service]\nReadWritePaths=/data/paxos\n"
    db3.path("/etc/systemd/system/paxos-rsm.service.d").mkdir()
    db3.path("/etc/systemd/system/paxos-rsm.service.d/override.conf").write_text(override)
    db3.type("systemctl daemon-reload; systemctl restart paxos-rsm")
    admin.wait_until_well()


def test_an_upgrade_with_a_conversion_of_a_minute_finishes_under_load(admin, tmp_path, tell):
    build(ROOT, admin.home / "dist")
    issue, _ = section(PAGE, "Call the service")
    _, _, roll_out, _ = section(PAGE, "Deploy a change")
    admin.build_bank(tmp_path / "first", "1.0", {})
    migrating = f"{SLOW_MIGRATION}{CLASS}    code_version = 2\n    migrations = {{2: migrate}}\n"
    admin.build_bank(tmp_path / "second", "1.1", {CLASS: migrating})
    for name in SERVERS:
        overrides = admin.hosts[name].path("/etc/systemd/system/paxos-rsm.service.d")
        overrides.mkdir()
        (overrides / "override.conf").write_text(SHORT_WATCHDOG)
    for step in (*steps_of_the_bank(), issue):
        admin.type(step)
    assert admin.units("WatchdogUSec") == ["20s"] * 3

    with admin.steady_caller(repeats=True) as waits_s:
        began = time.monotonic()
        admin.type(roll_out)
        admin.wait_for(f"{QUERY} 'sum(paxos_rsm_cluster_version)'", "=> 6 @")
        took_s = time.monotonic() - began
    tell(
        f"an upgrade with a conversion of 60 s took {took_s:.0f} s, and the longest call waited {max(waits_s):.0f} s"
    )
    assert admin.units("NRestarts") == ["0"] * 3
    assert admin.units("WatchdogUSec") == ["20s"] * 3
    migrated = admin.type("""paxos-rsm call Bank GetAccount '{"name": "migrated"}'""")
    assert json.loads(migrated)["cents"] == "7"
