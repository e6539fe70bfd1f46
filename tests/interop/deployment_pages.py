"""What the tests of the deployment pages share: the pages' commands, the wheels, and the person who types."""

import re
import subprocess
import sys
from abc import ABC, abstractmethod
from io import BytesIO
from zipfile import ZipFile

from tests.compatibility.record import unpack
from tests.integration.waiting import eventually
from tests.manual import ROOT, blocks

PAGE = "docs/operate/deploy.md"
RUNBOOK = "docs/operate/runbook.md"
UPGRADES = "docs/operate/upgrades.md"
MACHINE = "## Deploy a state machine"
SERVICE = "## Deploy a gRPC service"
SERVICE_PAGE = "docs/operate/deploy-a-service.md"
CLUSTERS_PAGE = "docs/operate/several-clusters.md"
RESTORE = "### Restore a service"
SERVERS = "db1", "db2", "db3"
VOTERS = "paxos-rsm member list | grep -c ', started, .*false$'"


class Operator(ABC):
    """Types the commands of the manual at the admin machine."""

    @abstractmethod
    def type(self, lines, code=0):
        """Runs lines in one shell, which must end with ``code`` unless that is None. Returns the output."""

    def follow(self, said, pattern):
        """Types the one line of an output that begins like this."""
        (line,) = re.findall(rf"^ *({pattern}.*)$", said, re.MULTILINE)
        return self.type(line)

    def wait_for(self, line, words):
        """Repeats a command until its output has these words."""
        said = []
        try:
            eventually(lambda: said.append(self.type(line, None)) or words in said[-1], words, 120)
        except AssertionError as error:
            raise AssertionError(f"{line} says:\n{said[-1]}") from error

    def wait_until_well(self, members=3):
        """Waits until all members vote, the doctor finds no problem, and Prometheus scrapes them all."""
        self.wait_for(VOTERS, f"{members}\n")
        self.wait_for("paxos-rsm doctor", "Everything is well")
        query = "promtool query instant http://127.0.0.1:9090 'sum(etcd_server_has_leader)'"
        # If this fails, the message says why the scrapes do.
        errors = """curl -sS http://127.0.0.1:9090/api/v1/targets | grep -o '"lastError":[^{]*'"""
        self.wait_for(f"{query}; {errors}", f"=> {members} @")


def build_release(version, commit, sources, folder):
    """Unpacks an earlier release into ``sources``, and builds its wheel into ``folder``."""
    unpack(BytesIO(subprocess.check_output(["git", "archive", commit], cwd=ROOT)), sources)
    file = sources / "paxos_rsm/_version.py"  # a clone may lack the tag
    file.write_text(re.sub("(?m)^ARCHIVED = .*", f'ARCHIVED = "0 {commit} v{version}"', file.read_text()))
    build(sources, folder)


def build(project, folder):
    """Builds the wheel of a project into a folder."""
    subprocess.run(
        [sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", folder], cwd=project, check=True
    )


def renumber(wheel, version):
    """Replaces a wheel by one with the same code and another version."""
    old = wheel.name.split("-")[1]
    with ZipFile(wheel) as source, ZipFile(wheel.with_name(wheel.name.replace(old, version)), "w") as target:
        for name in source.namelist():
            data = source.read(name)
            if name.endswith(("METADATA", "RECORD", "/_version.py")):
                data = data.replace(old.encode(), version.encode())
            target.writestr(name.replace(old, version), data)
    wheel.unlink()


def runbook(heading, end=""):
    """Returns the runbook's blocks from a heading on."""
    return [block.text for block in blocks(RUNBOOK, f"## {heading}", end)]


def inline(beginning):
    """Returns a command that stands in the text of the guide or the runbook."""
    (found,) = re.findall(f"`({beginning}[^`]*)`", (ROOT / PAGE).read_text() + (ROOT / RUNBOOK).read_text())
    return found
