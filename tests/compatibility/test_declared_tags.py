"""The state that each release pins uses the whole format of a declared dump."""

import json
import re

import pytest

from paxos_rsm.services.state.declared.built_in import BUILT_IN
from paxos_rsm.testing import ServiceTester
from tests.compatibility import FOLDER
from tests.compatibility.declared.museum import messages, stubs
from tests.compatibility.declared.version_1 import Museum

ROOT = FOLDER.parents[1]
UNTAGGED = {"NoneType", "bool", "str"}
LATER_KINDS = ROOT / "tests/unit/services/declared/golden/texts.json"
"""The museum never changes, so this file pins the kind that was added after it."""


@pytest.fixture(scope="module")
def dump():
    tester = ServiceTester(Museum)
    stubs.MuseumStub(tester.channel()).Open(messages.Visitor())
    return json.loads(tester.machine.dump().decode(errors="surrogatepass"))


def tagged_nodes(node):
    if isinstance(node, dict):
        if "$" in node or "$ref" in node:
            yield node
        node = list(node.values())
    if isinstance(node, list):
        for each in node:
            yield from tagged_nodes(each)


def documented(header, column, pattern=r"`([\w ]+)`"):
    """Returns the names in one column of the reference's table that has this header."""
    page = (ROOT / "docs/reference/state-format.md").read_text(encoding="utf-8")
    table = page[page.index(header) :].partition("\n\n")[0]
    cells = [row.split("|")[1 + column] for row in table.splitlines()[2:]]
    names = {name for cell in cells for name in re.findall(pattern, cell)}
    assert names
    return names


def test_it_has_every_built_in_class(dump):
    tags = {node.get("$") for node in tagged_nodes(dump["state"])}
    assert BUILT_IN.keys() - UNTAGGED - tags == set()
    assert documented('| `"$"` |', 0) - tags == set()


def test_it_has_every_further_key(dump):
    keys = {key for node in tagged_nodes(dump["state"]) if node.get("$") in BUILT_IN for key in node}
    assert documented('| `"$"` |', 2, r"`([a-z]+)`") - keys == set()


def test_it_has_every_reserved_key(dump):
    package = ROOT / "paxos_rsm/services/state/declared"
    sources = set(package.glob("*.py")) - {package / "places.py"}  # its outlines are in no dump
    reserved = {key for each in sources for key in re.findall(r'"(\$\w+)"', each.read_text(encoding="utf-8"))}
    nodes = tagged_nodes([dump["state"], dump["objects"]])
    assert {key for node in nodes for key in node if re.match(r"\$\w", key)} == reserved
    assert dump.keys() == documented("| Key | Content |", 0)


def kinds_in(dump):
    tags = {node.get("$") for node in tagged_nodes(dump["state"])}
    return {fields["$"] for name, fields in dump["shape"].items() if name in tags}


def test_it_has_an_instance_of_every_kind_of_class(dump):
    later = json.loads(LATER_KINDS.read_bytes().decode(errors="surrogatepass"))
    assert kinds_in(dump) | kinds_in(later) == documented("| Kind | Entries |", 0)
