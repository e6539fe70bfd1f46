"""The units of deploy/ and of the manual, and the container's command, run with all their restrictions."""

import json
import re
import shlex
import signal
import sys
import urllib.request
from contextlib import closing
from types import ModuleType

import pytest

from paxos_rsm import Client, Tls
from paxos_rsm.errors import CommandFailed
from paxos_rsm.net.tls.certificates import issue, make_authority
from paxos_rsm.testing import PortHolder
from paxos_rsm.util.os import optional_calls
from tests.integration.conftest import ROOT
from tests.integration.deployment.containerfiles import instructions
from tests.integration.deployment.units import Host, settings_of
from tests.integration.manual.theatre import theatre_file, without_lingering
from tests.integration.waiting import TIMEOUT_S
from tests.manual import RUN_BY, blocks

pytestmark = pytest.mark.manual

SHIPPED = {file.name: file.read_text() for file in (ROOT / "deploy" / "systemd").glob("*.service")}
IN_MANUAL = {
    block.file.rpartition("/")[2]: block.text
    for page in RUN_BY
    for block in blocks(page)
    if block.file.endswith(".service")
}
SERVER = SHIPPED["paxos-rsm.service"]
PROGRAM = "/opt/paxos-rsm/bin/paxos-rsm"

KILLING = re.sub("^SystemCall(Filter|ErrorNumber)=.*\n", "", SERVER, flags=re.MULTILINE).replace(
    "[Service]\n", "[Service]\nProtectClock=yes\nSystemCallFilter=@system-service\n"
)
"""The unit as operators have copied it from earlier releases. Any other call kills the process."""
HARDENED = KILLING.replace(
    "=@system-service\n", "=@system-service\nSystemCallFilter=~@privileged @resources\n"
)
"""The same with what `systemd-analyze security` advises."""
HOG = """
from pathlib import Path
from paxos_rsm import Replicated, command

class Hog(Replicated):
    @command
    def allocate(self, size: int) -> str:
        bytes(size)
        return Path("/proc/self/oom_score_adj").read_text()
"""


@pytest.fixture
def host(tmp_path):
    """A simulated machine with the service's user and program."""
    with closing(Host(tmp_path)) as host:
        host.add_user("paxos-rsm", "--home-dir", "/var/lib/paxos-rsm")
        host.install(PROGRAM, "paxos_rsm.cli")
        yield host


@pytest.fixture
def ports():
    """Three free ports: for clients, peers and metrics."""
    with PortHolder() as holder:
        yield holder.take(3)


def variables(**values):
    """Formats settings as the lines of an environment file."""
    return "".join(f"PAXOS_RSM_{name.upper()}={value}\n" for name, value in values.items())


def alone(ports, scheme="http"):
    """Returns the settings of a cluster of one."""
    clients, peers = f"{scheme}://127.0.0.1:{ports[0]}", f"http://127.0.0.1:{ports[1]}"
    return variables(listen_client_urls=clients, listen_peer_urls=peers, initial_cluster=f"default={peers}")


def with_hog(host):
    """Installs a class whose command allocates memory. Returns the settings of its object, with a limit of 200 MiB."""
    host.write("/opt/hog/hog.py", HOG)
    return "PYTHONPATH=/opt/hog\n" + variables(object="hog=hog:Hog", object_memory_bytes=200 << 20)


def check_containment(endpoint):
    """A command runs in another process, which has its limits and is replaced when it ends."""
    hog = ModuleType("hog")
    exec(HOG, vars(hog))
    with Client(endpoint, timeout_s=TIMEOUT_S) as client:
        found = client.object(hog.Hog, "hog")
        with pytest.raises(CommandFailed, match="--object-memory-bytes"):
            found.call(hog.Hog.allocate, 1 << 30)
        # The kernel kills this process first when memory runs out.
        assert found.call(hog.Hog.allocate, 1) == "1000\n"


def look_at_machine(service, client):
    """Waits until the server has checked its disk, descriptors and clock. Returns its overview."""
    service.wait_until(lambda: client.overview().servers[0].descriptors, "look at the machine")
    return client.overview().servers[0]


def test_the_unit_allows_tls_snapshots_reloads_metrics_backups_and_restarts(host, ports):
    certificates, endpoint = host.path("/etc/paxos-rsm"), f"https://127.0.0.1:{ports[0]}"
    certificates.mkdir(exist_ok=True)
    make_authority(certificates, 50)
    issue(certificates, "n1", ["127.0.0.1"], 50)
    issue(certificates, "backup", [], 50)
    host.run("chown", "-R", "paxos-rsm", "/etc/paxos-rsm")
    more = variables(
        cert_file="/etc/paxos-rsm/n1.crt",
        key_file="/etc/paxos-rsm/n1.key",
        audit_log="/var/log/paxos-rsm/audit.log",
        listen_metrics_urls=f"http://localhost:{ports[2]}",
    )
    host.write("/etc/default/paxos-rsm", alone(ports, "https") + more, 0o600)
    server = host.service(SERVER)
    server.start()
    with Client(endpoint, tls=Tls(ca_file=certificates / "ca.crt"), timeout_s=TIMEOUT_S) as client:
        client.put("greeting", "hello")

        # A snapshot, a reload, and the metrics.
        reach = {"endpoints": endpoint, "cacert": "/etc/paxos-rsm/ca.crt"}
        server.run(PROGRAM, "snapshot", "take", *(f"--{name}={value}" for name, value in reach.items()))
        checked = server.log().count("is valid until")
        server.reload()
        server.wait_until(lambda: server.log().count("is valid until") > checked, "check of the certificates")
        with urllib.request.urlopen(f"http://localhost:{ports[2]}/metrics") as metrics:
            assert b"process_resident_memory_bytes" in metrics.read()

        # The backup service.
        own = variables(cert="/etc/paxos-rsm/backup.crt", key="/etc/paxos-rsm/backup.key")
        host.write("/etc/default/paxos-rsm-backup", variables(**reach) + own, 0o600)
        backup = host.service(SHIPPED["paxos-rsm-backup.service"])
        backup.start()
        backup.wait_until(lambda: "a test restore succeeded" in backup.log(), "backup")
        assert len(list(host.path("/var/lib/paxos-rsm-backup").glob("*-*"))) == 1
        assert backup.stop() in (0, -signal.SIGTERM), "both are a success for systemd"

        # Notifications of systemd, and a restart.
        server.wait_until(lambda: client.overview().servers[0].samples.at_ms, "sample")
        assert look_at_machine(server, client).disk_bytes
        assert "WATCHDOG=1" in server.told()
        assert server.stop() == 0
        assert "STOPPING=1" in server.told()
        server.start()
        assert client.get("greeting").value == b"hello"
    assert host.path("/var/log/paxos-rsm/audit.log").exists()

    # The data is private, and does not belong to root.
    files = list(host.path("/var/lib/paxos-rsm").rglob("*"))
    assert {(each.stat().st_uid != 0, each.stat().st_mode & 0o77) for each in files} == {(True, 0)}
    assert not re.search("level=error|Traceback", server.log())


@pytest.mark.parametrize("unit", [KILLING, HARDENED], ids=["copied", "hardened"])
def test_a_server_survives_a_system_call_filter_that_kills(host, ports, unit):
    host.write("/etc/default/paxos-rsm", alone(ports) + with_hog(host))
    server = host.service(unit)
    server.start()
    check_containment(f"127.0.0.1:{ports[0]}")
    with Client(f"127.0.0.1:{ports[0]}", timeout_s=TIMEOUT_S) as client:
        client.put("greeting", "hello")
        assert not look_at_machine(server, client).clock_is_synchronised
    assert server.stop() == 0


def test_the_unit_lets_a_server_contain_its_objects(host, ports):
    assert settings_of(SERVER)["OOMPolicy"] == ["continue"], "or systemd stops the server with its executor"
    host.write("/etc/default/paxos-rsm", alone(ports) + with_hog(host))
    server = host.service(SERVER)
    server.start()
    check_containment(f"127.0.0.1:{ports[0]}")
    assert server.stop() == 0


def test_the_unit_lets_a_server_ask_about_the_clock(host):
    """Under a filter that would kill the process, the answer is None (unknown)."""
    ask = (
        sys.executable,
        "-c",
        "from paxos_rsm.util.os import optional_calls; print(optional_calls.clock_is_synchronised())",
    )
    assert host.service(SERVER).run(*ask) == f"{optional_calls.clock_is_synchronised()}\n"
    assert host.service(KILLING).run(*ask) == "None\n"


def test_the_restrictions_are_in_force(host):
    """Otherwise the tests above would show nothing."""
    service = host.service(KILLING)
    assert service.run("/bin/sh", "-c", "id -un; umask") == "paxos-rsm\n0077\n"
    for forbidden, output in (
        ("open('/var/tmp/mine', 'w'); open('/etc/mine', 'w')", "Read-only file system: '/etc/mine'"),
        ("import socket; socket.socket(socket.AF_NETLINK, socket.SOCK_RAW)", "Address family not supported"),
        ("import ctypes; ctypes.CDLL(None).adjtimex(bytes(512))", "ended with -31"),  # SIGSYS
    ):
        with pytest.raises(AssertionError, match=output):
            service.run(sys.executable, "-ISc", forbidden)


WEB_PROGRAM = """
from paxos_rsm import Client
from theatre import Seats, server

seats = Client(server.endpoint, timeout_s=60).object(Seats)

def app(environ, start_response):
    seats.call(Seats.book, 1, "anna")
    start_response("200 OK", [])
    return [b"booked"]
"""
VISIT = """
import socket
web = socket.socket(socket.AF_UNIX)
web.connect("/run/theatre/web")
web.sendall(b"GET / HTTP/1.0\\r\\n\\r\\n")
print(web.makefile().read())
"""


def test_the_examples_unit_for_a_web_application_serves_and_reloads(host, ports):
    pytest.importorskip("gunicorn")
    host.add_user("theatre")
    host.install("/opt/theatre/bin/gunicorn", "gunicorn")
    host.write("/opt/theatre/theatre.py", without_lingering(theatre_file("theatre.py")))
    host.write("/opt/theatre/gunicorn.conf.py", theatre_file("gunicorn.conf.py"))
    host.write("/opt/theatre/program.py", WEB_PROGRAM)
    host.write("/etc/default/theatre", alone(ports) + variables(data_dir="/var/lib/theatre"))
    service = host.service(theatre_file("theatre.service").replace("--workers 4", "--workers 1"))
    service.start()
    assert service.run(sys.executable, "-ISc", VISIT).endswith("booked\n")
    service.reload()
    service.wait_until(lambda: service.log().count("Worker exiting"), "end of the old worker")
    assert service.run(sys.executable, "-ISc", VISIT).endswith("booked\n")
    assert service.stop() == 0


def test_the_command_of_the_container(host, ports):
    """With the restrictions of the Kubernetes manifest. test_container.py builds the image, which takes minutes."""
    steps = instructions("container")
    uid, _ = steps["USER"].split(":")
    host.add_user("container", "--non-unique", "--uid", uid)
    entry, *arguments = json.loads(steps["ENTRYPOINT"]) + json.loads(steps["CMD"])
    host.write("/etc/default/container", alone(ports) + with_hog(host))
    unit = f"""[Service]
User=container
Environment={steps["ENV"].replace("$PATH", "/usr/bin:/bin").replace("2381", str(ports[2]))}
EnvironmentFile=/etc/default/container
ExecStart={shlex.join(["/usr/bin/env", entry, *arguments])}
StateDirectory={steps["VOLUME"].removeprefix("/var/lib/")}
CapabilityBoundingSet=
NoNewPrivileges=yes
ProtectSystem=strict
SystemCallFilter=@system-service
SystemCallErrorNumber=EPERM
"""
    container = host.service(unit)
    container.start()
    container.wait_until(lambda: "serving" in container.log(), "start")
    check_containment(f"127.0.0.1:{ports[0]}")
    with Client(f"127.0.0.1:{ports[0]}", timeout_s=TIMEOUT_S) as client:
        client.put("greeting", "hello")
        look_at_machine(container, client)
    _, *health = json.loads(steps["HEALTHCHECK"].partition("CMD ")[2].replace("2381", str(ports[2])))
    container.run(sys.executable, *health)
    assert container.stop() == 0


def test_no_unit_is_left_out():
    assert SHIPPED.keys() == {"paxos-rsm.service", "paxos-rsm-backup.service"}
    assert IN_MANUAL.keys() == {"patroni.service"}
    # tests/interop/patroni_machine.py starts this one with Patroni and PostgreSQL, and knows only these settings.
    known = {"User", "ExecStart", "ExecReload", "KillMode", "Restart", "RestartSec"}
    assert settings_of(IN_MANUAL["patroni.service"]).keys() == known
