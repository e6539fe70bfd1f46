"""The steps of both Containerfiles, in a folder with a small Debian. There is no container engine here."""

import json
import os
import shlex
import shutil
import subprocess
import sys

import pytest

from tests.integration.conftest import ROOT
from tests.integration.deployment.containerfiles import instructions
from tests.support.forms import long_only

pytestmark = pytest.mark.manual

TIMEOUT_S = 3_600
"""Seconds for the whole test, which installs Debian and Python packages."""

IN_CONTAINER = """
{server} 2>/tmp/log &
until {health} 2>/dev/null; do kill -0 $! || {{ cat /tmp/log; exit 1; }}; done
paxos-rsm put greeting hello
paxos-rsm get greeting
kill $!
wait $!
"""


def run(*command, **more):
    """Runs a command that must succeed. Returns its output."""
    done = subprocess.run(command, capture_output=True, text=True, check=False, **more)
    assert done.returncode == 0, f"{command}:\n{done.stdout[-5000:]}\n{done.stderr[-5000:]}"
    return done.stdout


@long_only
@pytest.mark.timeout(TIMEOUT_S)
def test_the_steps_of_the_containerfile(tmp_path):
    if os.geteuid() != 0 or shutil.which("debootstrap") is None:
        pytest.skip(
            "needs root and debootstrap, so the container is NOT tested: apt-get install -y debootstrap"
        )
    root, steps = tmp_path / "root", instructions("container")
    run("debootstrap", "--variant=minbase", "bookworm", root)
    # COPY. The other wheels come from here, because pip may need settings of this machine.
    install = root / "tmp" / "install"
    install.mkdir()
    for source in steps["COPY"].split()[:-2]:
        shutil.copy(ROOT / source, install)
    run(sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", install, cwd=ROOT)
    (wheel,) = install.glob("*.whl")
    for_debian = ("--only-binary=:all:", "--python-version=3.11", "-d", root / "tmp" / "wheels")
    run(sys.executable, "-m", "pip", "download", "-q", *for_debian, f"{wheel}[gateway,auth,objects]")
    # RUN
    path = {"PATH": "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}
    offline = {"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": "/tmp/wheels"}
    run("chroot", root, "sh", "-c", steps["RUN"], env=path | offline)
    # USER, ENV, HEALTHCHECK and CMD, with the file system, processes and network of a container
    health = shlex.join(json.loads(steps["HEALTHCHECK"].partition("CMD ")[2]))

    def printed_in(image, server):
        environment = shlex.split(image["ENV"].replace("$PATH", path["PATH"]))
        inside = (
            "chroot",
            f"--userspec={image.get('USER', 0)}",
            root,
            "env",
            "-i",
            *environment,
            "sh",
            "-ec",
        )
        started = shlex.join(map(str, (*inside, IN_CONTAINER.format(server=server, health=health))))
        unshared = ("unshare", "--mount", "--pid", "--fork", "--net", f"--mount-proc={root}/proc")
        return run(*unshared, "sh", "-ec", f"ip link set lo up; exec {started}")

    server = shlex.join(json.loads(steps["ENTRYPOINT"]) + json.loads(steps["CMD"]))
    assert printed_in(steps, server) == "OK\ngreeting\nhello\n"
    # The image for kubeadm has the same files. Its data directory belongs to root.
    for_kubeadm = instructions("kubeadm")
    assert all(for_kubeadm[name] == steps[name] for name in ("FROM", "COPY", "RUN"))
    (root / "var/lib/etcd").mkdir(mode=0o700)
    (root / "tmp/log").unlink()
    etcd = "etcd --data-dir=/var/lib/etcd --snapshot-count=10000 --listen-metrics-urls=http://127.0.0.1:2381"
    assert printed_in(for_kubeadm, etcd) == "OK\ngreeting\nhello\n"
