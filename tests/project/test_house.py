"""Rules of the project that neither ruff nor mypy nor import-linter can check."""

import re
import subprocess
import tomllib
from collections import Counter
from itertools import chain

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from tests.project.sources import ROOT, package_modules
from tests.support.network import is_this_machine

# Names of several classes. Users import each of these classes, or the protocol has the same noun as the client.
SHARED_NAMES = {
    "Ballot": 2,  # client, paxos
    "Barrier": 2,  # client, recipes
    "Counter": 2,  # checker, recipes
    "Lock": 2,  # checker, client
    "Member": 2,  # client, paxos
    "Semaphore": 2,  # client, recipes
}

HOST = re.compile(
    r"(?<![\w.])(\d{1,3}(?:\.\d{1,3}){3})(?![\w.])"  # IPv4
    r"|(?<=[/\"',])\[([0-9a-f]*:[0-9a-f:.]*(?:%\w+)?)\]"  # IPv6 in an endpoint or a URL
    r"|https?://((?:[\w-]+\.)+[a-z]+)"
    r"|[\"',]((?:[\w-]+\.)+[a-z]+):\d+(?=[\"',/])"
)
IMPORT = re.compile(r"^ *(?:from|import) (?:tests\b|\.)[^(\n]*(?:\([^)]*\))?", re.MULTILINE)
IDENTIFIERS = {"www.w3.org"}  # the namespace of SVG, which is never looked up


def machine_paths(path, text):
    """Yields places that name a directory of one machine. The names are split here, so that this file passes."""
    # Python searches a hundred times faster for a pattern that begins with a fixed character.
    pattern = re.compile(r"/(?<![\w.$}~/-]/)" + r"(?:work|root|home|farm)" + r"/.*")
    for found in pattern.finditer(text):
        number = text.count("\n", 0, found.start()) + 1
        yield f"{path}:{number}: names a path of one machine: {found[0][:100]}"


def foreign_hosts(path, text):
    """Yields addresses and host names that may belong to another machine.

    The reserved domains of RFC 2606 are allowed. A name without a dot is allowed if the test does not connect to
    it, which tests/support/network.py ensures.
    """
    for number, line in enumerate(text.splitlines(), 1):
        for host in (found for match in HOST.finditer(line) for found in match.groups() if found):
            reserved = host.endswith((".example", ".invalid", ".test"))
            if not reserved and host not in IDENTIFIERS and not is_this_machine(host.partition("%")[0]):
                yield f"{path}:{number}: names {host}; use 127.0.0.1, or a name that ends in .example"


def imported_test_modules(text):
    """Yields the import statements that name a test module, or a test in one."""
    for statement in IMPORT.findall(text):
        if re.search(r"\btest_", re.sub("#.*", "", statement)):
            yield statement.strip()


def test_the_name_of_a_class_is_unique():
    """A second class of one name sends readers to the wrong file. Choose a name that tells the two apart."""
    texts = ((ROOT / module).read_text(encoding="utf-8") for module in package_modules())
    names = Counter(name for text in texts for name in re.findall(r"\nclass (\w+)", text))
    assert {name: count for name, count in names.items() if count > 1} == SHARED_NAMES


def test_no_service_reaches_through_the_replica_handle():
    """mypy and `.importlinter` keep services to the replica's handle, except for private names."""
    private = re.compile(r"(?:\b|_)(?:replica|timers|admin)\._(?:loop|replica)\b")
    assert private.search("self._replica._loop.writer")
    assert not [
        each for each in package_modules() if private.search((ROOT / each).read_text(encoding="utf-8"))
    ]


def test_every_dependency_is_pinned_within_its_bounds():
    """If this fails, run `make pins`."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    pins = dict(re.findall(r"^([\w-]+)==(\S+)", (ROOT / "constraints.txt").read_text("utf-8"), re.MULTILINE))
    for wanted in map(
        Requirement, chain(project["dependencies"], *project["optional-dependencies"].values())
    ):
        assert pins[canonicalize_name(wanted.name)] in wanted.specifier


def committed_texts():
    """Yields the name and text of every tracked text file."""
    if not (ROOT / ".git").exists():
        pytest.skip("not a git checkout: which files are tracked cannot be told")
    listed = subprocess.run(["git", "ls-files", "-z"], cwd=ROOT, capture_output=True, check=True).stdout
    for name in listed.decode().split("\0"):
        path = ROOT / name
        if not name or not path.is_file():
            continue  # tracked, but deleted in the work tree
        try:
            yield name, path.read_text(encoding="utf-8")
        except UnicodeDecodeError:
            continue  # not a text file


def test_no_path_of_one_machine_is_committed():
    offences = [offence for name, text in committed_texts() for offence in machine_paths(name, text)]
    assert not offences, "\n" + "\n".join(offences)


def test_tests_and_examples_name_no_other_machine():
    offences = [
        offence
        for name, text in committed_texts()
        if name.startswith(("tests/", "examples/", "benchmarks/"))
        for offence in foreign_hosts(name, text)
    ]
    assert not offences, "\n" + "\n".join(offences)


def test_no_test_module_is_imported():
    """Move what several test modules share to a helper module, or to conftest.py if it is a fixture."""
    offences = [
        f"{name}: {statement}"
        for name, text in committed_texts()
        if name.endswith(".py")
        for statement in imported_test_modules(text)
    ]
    assert not offences, "\n" + "\n".join(offences)


def test_every_form_of_importing_a_test_module_is_found():
    for statement in (
        "import tests.unit.test_a as a",
        "    from tests.unit.test_a import helper",
        "from tests.unit import (\n    helpers,\n    test_a,\n)",
        "from .test_a import helper",
        "from . import test_a",
    ):
        assert list(imported_test_modules(statement)) == [statement.strip()]
    assert not list(imported_test_modules("from tests.stage import latest_slot  # as in test_a"))


def test_the_rules_can_fail():
    slash = "/"
    assert list(machine_paths("f", f"log in {slash}home{slash}me"))
    assert not list(machine_paths("f", "https://site.example/work/x and some/work/x"))

    dot = "."  # split, so that this file contains no address
    for foreign in (
        f"10{dot}0.0.1",
        f"http://site{dot}com/",
        f'"db{dot}site.com:1"',
        f'"[{"2001"}:db8::1]:1"',
    ):
        assert len(list(foreign_hosts("f", f"dial({foreign})"))) == 1
    here = "127.0.0.2 0.0.0.0 http://[::1]:1 http://localhost:1 http://n1.example:1 x[::2] paxos_rsm.cli"
    assert not list(foreign_hosts("f", here))
