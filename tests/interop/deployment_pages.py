"""What the tests of the deployment pages share: the pages' commands, the wheels, and the person who types."""

import re
import shutil
import subprocess
import sys
from abc import ABC, abstractmethod
from io import BytesIO
from zipfile import ZipFile

from tests.compatibility.record import unpack
from tests.integration.terminal import typed
from tests.integration.waiting import eventually
from tests.manual import ROOT, blocks

PAGE = "docs/operate/deploy.md"
RUNBOOK = "docs/operate/runbook.md"
MEMBERS = "docs/operate/members.md"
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

    def console(self, block):
        """Types a block that shows its output, and compares that."""
        shown = [line for line in block.replace("\\\n", "").splitlines() if not line.startswith("$ ")]
        code = 1 if shown[-1].startswith("Error: ") else 0
        assert self.type("\n".join(typed(block)), code).splitlines()[-len(shown) :] == shown

    def deploy_the_store(self):
        add_users, put = section(PAGE, "Create the users")
        for step in (*steps_of_the_store(), add_users):
            self.type(step)
        self.console(put)
        self.wait_until_well()
        self.wait_for("ls /var/lib/paxos-rsm-backup", ".db")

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


def package(project, version, folder):
    """Builds the wheel of a bank as the guide does, and copies it into a folder."""
    declared, make_wheel = section(PAGE, "Package your service")
    (project / "pyproject.toml").write_text(declared.replace('"1.0"', f'"{version}"'))
    subprocess.run(make_wheel.replace("python ", f"{sys.executable} "), shell=True, cwd=project, check=True)
    shutil.copy(project / f"bank-{version}-py3-none-any.whl", folder)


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


def section(page, heading):
    """Returns the blocks of the section whose heading begins like this."""
    text = (ROOT / page).read_text()
    following = re.search(r"\n## .*\n", text[text.index(f"\n## {heading}") + 1 :])
    return [block.text for block in blocks(page, f"\n## {heading}", following[0] if following else "")]


def runbook(heading):
    return section(RUNBOOK, heading)


def steps_of_the_bank():
    install, _, *others = steps_of_the_store()
    (set_up,) = section(PAGE, "Start the service")
    return [install, set_up, *others]


def steps_of_the_store():
    return section(PAGE, "Set up the cluster")


def for_keys(commands):
    """Changes the names for the cluster ``keys``, by the rule of the guide."""
    return commands.replace("paxos-rsm", "paxos-rsm-keys").replace("paxos/", "paxos-keys/")


def inline(page, beginning):
    """Returns a command that stands in the text of a page."""
    (found,) = set(re.findall(f"`({beginning}[^`]*)`", (ROOT / page).read_text()))
    return found
