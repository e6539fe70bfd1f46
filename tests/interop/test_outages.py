"""Ten outages of three machines with TLS and systemd's unit. The first sentence is true, and the advice works as typed.

The commands are taken from the advice. The machines are those of docs/operate/deploy.md, without pip and Prometheus.
"""

import json
import re
import shlex
from contextlib import closing

import pytest

from paxos_rsm.net.tls.certificates import issue
from paxos_rsm.testing.local.errors import FaultUnavailable
from paxos_rsm.testing.local.shim import ServerFaults, preload_library
from tests.integration.deployment.units import skip_without_units
from tests.integration.waiting import eventually, verdict
from tests.interop.computers import HOME, Computers
from tests.interop.programs import command as installed

SERVERS = "db1", "db2", "db3"
SERVICE = "paxos-rsm"
"""Name of the unit, and of its user."""
DATA = "/var/lib/paxos-rsm"
SETTINGS = "/etc/default/paxos-rsm"
FORCE = "--force-new-cluster"
NO_SPARE = "the next failure of a member stops the cluster"

as_both_users = pytest.mark.parametrize("user", ["root", SERVICE])
pytestmark = pytest.mark.timeout(600)


class Night:
    """Three servers, and an operator at a fourth machine who gives the doctor its settings as flags."""

    def __init__(self, computers):
        self.computers = computers
        self.fourth = self.buy("fourth")
        for name in SERVERS:
            self.buy(name)
        machines = " ".join(f"{name}={computers.addresses[name]}" for name in SERVERS)
        self.fourth.type(f"ln -s /opt/paxos-rsm/bin/paxos-rsm /usr/local/bin; paxos-rsm setup {machines}")
        for name in SERVERS:
            self.fourth.type(f"sh paxos/{name}/install.sh {name}")
        endpoints = ",".join(f"https://{computers.addresses[name]}:2379" for name in SERVERS)
        self.flags = f"--endpoints {endpoints} --cacert paxos/certs/ca.crt --cert paxos/certs/root.crt "
        self.flags += "--key paxos/certs/root.key"

    def __getitem__(self, name):
        return self.computers[name]

    def buy(self, name):
        """Sets up a new machine with paxos-rsm installed."""
        computer = self.computers.install(name)
        computer.install("/opt/paxos-rsm/bin/paxos-rsm", "paxos_rsm.cli")
        return computer

    def begin(self):
        """Starts the servers and writes the key "before". Returns the names of the leader and the followers."""
        self.start(*SERVERS)
        self.write("before")
        leader = eventually(
            lambda: next((each["leader"] for each in self.statuses() if each["leader"]), 0), "leader"
        )
        return leader, *(name for name in SERVERS if name != leader)

    def statuses(self):
        return [each["status"] for each in json.loads(self.ask("top -w json"))["servers"]]

    def ask(self, command, code=0):
        """Runs ``paxos-rsm COMMAND`` at the operator's machine. Returns its output."""
        return self.fourth.type(f"paxos-rsm {command} {self.flags}", code)

    def write(self, key):
        self.ask(f"put {key} 1 --command-timeout 1m")

    def has(self, key):
        """Whether the key that ``write`` has written is still there."""
        return self.ask(f"get {key} --command-timeout 1m") == f"{key}\n1\n"

    def start(self, *names):
        for name in names:
            self[name].type("systemctl restart paxos-rsm")

    def kill(self, *names):
        for name in names:
            self[name].services.pop(SERVICE).close()

    def refused(self, name):
        """Starts a server that must end by itself. Returns its last line."""
        self[name].type("systemctl restart paxos-rsm", None)
        service = self[name].services[SERVICE]
        eventually(lambda: service.process.poll() is not None, f"end of {name}")
        return service.log().splitlines()[-1]

    def doctor(self, pattern):
        """Waits until the doctor's answer begins like this. Returns it."""
        said = [""]

        def begins():
            said.append(verdict(self.ask("doctor", None)))
            return re.match(pattern, said[-1])

        try:
            eventually(begins, pattern, 150)  # changes of the leader are reported for a minute
        except AssertionError as error:
            raise AssertionError(f"the doctor says:\n{said[-1]}") from error
        return said[-1]

    def ends_well(self, *keys):
        """Waits until the doctor finds no problem, and checks that no key is lost."""
        self.doctor("Everything is well")
        assert all(map(self.has, ("before", *keys)))

    def shell(self, name, user, line):
        """Starts a line in the shell of a user, which has none of the service's variables."""
        shell = self[name].service(
            f"[Service]\nUser={user}\nExecStart=/bin/sh -c {shlex.quote(f'exec {line}')}\n"
        )
        shell.start()
        return shell

    def typed(self, name, user, line, code):
        """Runs a line as a user on a server's machine, and checks its exit code. Returns its output."""
        shell = self.shell(name, user, line)
        assert shell.process.wait() == code, shell.log()
        return shell.log()

    def files(self, name):
        """Returns the owner, time and content of all that is in the data directory."""
        paths = sorted(self[name].path(DATA).rglob("*"))
        return {
            each: (each.stat().st_uid, each.stat().st_mtime_ns, each.is_file() and each.read_bytes())
            for each in paths
        }

    def strangers(self, name):
        """Lists the files in the data directory that do not belong to the service's user."""
        return self[name].type(f"find {DATA} ! -user {SERVICE}")


def advised(said, beginning):
    """Returns the first command in some advice that begins like this."""
    return re.search(f"`({beginning}[^`]*)`", said)[1]


@pytest.fixture
def night(tmp_path_factory):
    """Three installed servers that are not started yet, and the operator's machine."""
    skip_without_units()
    try:
        computers = Computers(tmp_path_factory.mktemp("night"), {})  # the path of a socket must be short
    except FaultUnavailable as reason:
        pytest.skip(str(reason))
    with closing(computers):
        yield Night(computers)


def test_a_killed_leader_and_then_two_killed_servers(night):
    leader, second, third = night.begin()
    for command in ("user add root --no-password", "auth enable"):
        night.ask(command)
    night.kill(leader)
    output = night.doctor(f"critical: {NO_SPARE}.*\n.*\nwarning: {leader} does not answer")
    assert FORCE not in output
    night.write("with-two")
    # The certificate of a server is not that of a user.
    assert NO_SPARE in night.typed(second, SERVICE, "paxos-rsm doctor", 1)
    assert "role root" in night.typed(second, "root", f"paxos-rsm member replace {leader}", 1)

    night.kill(second)
    output = night.doctor(
        f"critical: {third} has no leader, because {' and '.join(sorted([leader, second]))} do not"
    )
    assert output.index("Start its server") < output.index("Only if the disks") < output.index(FORCE)
    assert third in night.fourth.type(advised(output, "paxos-rsm status"), None)
    night.start(leader, second)
    night.ends_well("with-two")


@as_both_users
def test_after_the_loss_of_a_majority_the_advised_command_forces_a_new_cluster(night, user):
    survivor, *lost = night.begin()
    night.kill(*lost)
    for name in lost:
        night[name].type(f"rm -r {DATA}")

    # The advised command changes nothing while the server runs, or without --yes.
    force = advised(night.doctor(f"critical: {survivor} has no leader"), "paxos-rsm server")
    assert "Stop that server" in night.typed(survivor, user, force, 1)

    night[survivor].type("systemctl stop paxos-rsm")
    before = night.files(survivor)
    output = night.typed(survivor, user, force, 1)
    assert "add --yes" in output
    assert "Warning" not in output
    night.typed(survivor, user, f"paxos-rsm verify {DATA}", 0)
    assert night.files(survivor) == before

    # With --yes, the command exits, and the survivor can serve alone. Then the others join again.
    assert "new cluster" in night.typed(survivor, user, f"{force} --yes", 0)
    assert night.strangers(survivor) == ""
    night.start(survivor)
    assert night.has("before")

    for name in lost:  # as in "Adding a server"
        added = night.ask(f"member add {name} --peer-urls https://{night.computers.addresses[name]}:2380")
        night[name].type(f"grep = >> {SETTINGS} <<'END'\n{added}END")
        night.start(name)
        eventually(lambda name=name: re.search(f"{name}, .*false", night.ask("member list")), "a voter")
    night.ends_well()


def test_a_full_disk_is_reported_and_the_server_recovers_when_space_is_freed(night):
    for name in SERVERS:  # a file of the log has its space from the beginning
        night[name].type(f"echo PAXOS_RSM_LOG_SEGMENT_BYTES=1MiB >> {SETTINGS}")
    full, *_ = night.begin()
    night[full].type("mount -o remount,size=$(($(df --output=used /var/lib | tail -1) + 64))k /var/lib")
    night[full].type("cat /dev/zero > /var/lib/ballast", 1)

    def fill():
        night.fourth.type(
            f"head -c 1400000 /dev/zero | paxos-rsm put large --command-timeout 1m {night.flags}"
        )
        return "is full, so" in night.ask("doctor", None)

    eventually(fill, "a full disk")
    output = night.doctor(f"critical: the disk of {full} is full.*\n  Free some space")
    assert "member replace" not in output
    assert "space" in night[full].services[SERVICE].log()
    night.write("meanwhile")
    night[full].type("rm /var/lib/ballast; mount -o remount,size=4g /var/lib")
    night.ends_well("meanwhile")


def test_a_clock_that_is_three_days_ahead_is_reported(night):
    # The doctor takes the overview of its first endpoint.
    with closing(ServerFaults(night["db1"].path(f"{DATA}/faults"))) as faults:
        night["db1"].type(f"cp {preload_library()} /opt/shim.so; chmod 755 /opt/shim.so")
        night["db1"].type(f"chown {SERVICE} {DATA}/faults")
        shim = f"LD_PRELOAD=/opt/shim.so PAXOS_RSM_SHIM={DATA}/faults PAXOS_RSM_SHIM_DIRECTORY={DATA}"
        night["db1"].type(f"printf '%s\\n' {shim} >> {SETTINGS}")
        night.begin()
        assert faults.loaded_pid
        faults.clock_offset_s(3 * 86_400)
        output = night.doctor(r"warning: the clock of db1 is 259\d\d\d s ahead.*\n.*\n\Z")
        assert advised(output, "timedatectl") == "timedatectl set-ntp true"  # it would set the real clock
        faults.clear()
        night.ends_well()


@pytest.fixture
def nftables():
    """Installs the package before the machines are made."""
    installed("nft")


def test_a_cut_link_and_then_a_machine_that_is_cut_off(nftables, night):
    leader, second, alone = night.begin()
    night[alone].type(
        "nft add table ip cut; nft add chain ip cut in '{ type filter hook input priority 0; }'"
    )

    def cut(name):
        night[alone].type(f"nft add rule ip cut in ip saddr {night.computers.addresses[name]} drop")

    cut(second)
    output = night.doctor(
        f"warning: ({second}|{alone}) does not hear ({second}|{alone}), although both run.*\n.*network"
    )
    cut(leader)
    output += night.doctor(f"critical: {alone} has no leader.*\n.*network")
    assert not re.search(f"Start its server|member replace|{FORCE}", output)
    night.write("meanwhile")
    night[alone].type("nft delete table ip cut")
    night.ends_well("meanwhile")


def test_a_cloned_machine_is_refused_and_the_original_stays(night):
    _, original, _ = night.begin()
    clone = night.buy("clone")
    night.fourth.type(f"sh paxos/{original}/install.sh clone")
    night.fourth.type(f"ssh {original} tar -cf - -C /var/lib paxos-rsm | ssh clone tar -xf - -C /var/lib")
    clone.type(f"sed -i '/LISTEN/s,//.*:,//0.0.0.0:,' {SETTINGS}")
    night.write("later")
    output = night.refused("clone")
    assert re.match(f"Error: member '{original}' .* a second server runs on a copy", output)
    night.doctor(
        rf"warning: a second server was started as {original}, and was refused.*\n.*Do not replace.*\n\Z"
    )
    # An operator who follows the clone's advice anyway does no harm.
    assert "that server is a copy" in night.fourth.type(
        f"{advised(output, 'paxos-rsm member replace')} {night.flags}", 1
    )
    assert night.has("later")
    night.kill(original)
    night.doctor(f"critical: {NO_SPARE}.*\n.*\nwarning: {original} does not answer")


@as_both_users
def test_a_machine_reset_to_an_old_disk_image_is_refused_while_the_leader_is_down(night, user):
    leader, old, third = night.begin()
    night[old].type(f"systemctl stop paxos-rsm; cp -a {DATA} snapshot; systemctl start paxos-rsm")
    night.write("later")
    night.ends_well("later")
    night.kill(old, leader)
    night[old].type(f"rm -r {DATA}; mv snapshot {DATA}")
    assert re.match(
        f"Error: member '{old}' .* runs on an old copy.*start the old leader first", night.refused(old)
    )
    output = night.doctor(f"critical: {third} has no leader(.*\n)*warning: {old} was refused, .* an old copy")
    assert FORCE not in output, "the old leader has the data"
    checked = night.typed(old, user, f"paxos-rsm doctor --data-dir {DATA}", 1)
    assert checked.startswith(f"critical: the cluster has refused {DATA} as a copy")
    assert "refused this directory as a copy" in night.typed(old, user, f"paxos-rsm server {FORCE}", 1)

    # With the old leader back, the advised replacement works.
    night.start(leader)
    output = night.doctor(f"critical: {NO_SPARE}.*\n.*\nwarning: {old} was refused")
    night.fourth.type(advised(output, "paxos-rsm member replace"))
    starting = night.shell(old, user, f"paxos-rsm server --config-file {SETTINGS}")
    assert "clock" not in night.ask("doctor", None)
    night.ends_well("later")
    assert starting.stop() == 0
    assert night.strangers(old) == ""
    night.start(old)
    night.ends_well("later")


@as_both_users
def test_deleted_logs_are_repaired_by_a_running_server_and_need_a_replace_at_a_stopped_one(night, user):
    _, running, stopped = night.begin()
    night[running].type(f"rm {DATA}/log/*.log")
    night.doctor(f"critical: another program has deleted or changed files of {running}")
    night.write("later")
    night.start(running)

    night.kill(stopped)
    night[stopped].type(f"rm {DATA}/log/*.log")
    output = night.refused(stopped)
    assert "log" in output.partition(". ")[0]
    checked = night.typed(stopped, user, f"paxos-rsm doctor --data-dir {DATA}", 1)
    assert checked.startswith(f"critical: {DATA} is damaged")
    replace = advised(output, "paxos-rsm member replace")
    assert replace == advised(checked, "paxos-rsm member replace")
    night.doctor(f"critical: {NO_SPARE}")
    assert NO_SPARE in night.typed(stopped, user, "paxos-rsm doctor", 1)
    night.typed(stopped, user, replace, 0)
    night.start(stopped)
    night.ends_well("later")


def test_expired_certificates_are_reported_and_the_advised_renewal_works(night):
    night.begin()
    certificates = night.fourth.path(f"{HOME}/paxos/certs")

    def expire(name):
        issue(certificates, name, [name, night.computers.addresses[name]], days=0)
        night.fourth.type(f"cp paxos/certs/{name}.* paxos/{name}; sh paxos/{name}/install.sh {name}")
        night.start(name)

    expire("db1")
    output = night.doctor(
        f"critical: {NO_SPARE}.*\n.*\nwarning: db1 has no connection: .*certificate has expired"
    )
    assert "our certificate has expired" in night["db1"].services[SERVICE].log()
    expire("db2")
    output += night.doctor("critical: db3 has no leader.*\n.*new certificates")
    expire("db3")
    last = night.doctor("critical: this machine cannot connect to any server .*certificate has expired")
    assert not re.search(f"Start its server|member replace|{FORCE}", output + last)

    renewed = night.fourth.type(advised(last, "paxos-rsm setup"))
    for name in SERVERS:  # the played ssh knows only names
        line = re.search(f"sh paxos/{name}/install.sh .*", renewed)[0]
        night.fourth.type(line.replace(f"root@{night.computers.addresses[name]}", name))
    for name in SERVERS:  # otherwise the doctor reports the old ones for up to a minute
        night[name].services[SERVICE].reload()
    night.ends_well()


@as_both_users
def test_a_restore_needs_only_the_settings_of_the_service(night, user):
    night.begin()
    night.ask("snapshot save backup.db")
    night.kill(*SERVERS)
    night["db2"].type(f"echo PAXOS_RSM_INITIAL_CLUSTER_STATE=existing >> {SETTINGS}")  # as after `member add`
    for name in SERVERS:
        night.fourth.type(f"ssh {name} 'install -m 600 -o {user} /dev/stdin /opt/backup.db' < backup.db")
        night[name].type(f"rm -r {DATA}/*")
        night.typed(name, user, f"paxos-rsm snapshot restore /opt/backup.db --config-file {SETTINGS}", 0)
        assert night.strangers(name) == ""
    night.start(*SERVERS)
    night.ends_well()
