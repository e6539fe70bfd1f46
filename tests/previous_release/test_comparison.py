"""The comparison with the previous release misses no difference."""

import re

import pytest

from tests.manual import ROOT
from tests.previous_release import VERSION
from tests.previous_release.checkout import with_moved_imports
from tests.previous_release.default_port import refuse_default_port
from tests.previous_release.selection import CORRECTED, HARNESS
from tests.previous_release.verdict import fixes_since, problems

CHANGELOG = """
## [Unreleased]
### Fixed
- wrong sum
## [2.0.0]
### Fixed
- wrong order
### Changed
- new default
## [1.0.0]
### Fixed
- old bug
"""


@pytest.mark.parametrize(
    ("outcome", "quotation", "word"),
    [
        ("", None, None),
        ("<failure/>", "wrong sum", None),
        ("<failure/>", "wrong order", None),
        ("<failure/>", None, "differs"),
        ("<failure/>", "new default", "changelog"),
        ("<failure/>", "old bug", "changelog"),
        ("<failure/>", "", "changelog"),
        ("<error/>", None, "fixture"),
        ("<skipped/>", None, "no test"),
        ("", "wrong sum", "not failed"),
    ],
)
def test_only_a_listed_fix_excuses_a_failure(outcome, quotation, word):
    report = f'<testcase classname="tests.unit.test_a" name="test_b">{outcome}</testcase>'
    corrected = {} if quotation is None else {"unit/test_a.py::test_b": quotation}
    found = list(problems(report, ["unit/test_a.py"], corrected, fixes_since("1.0.0", CHANGELOG)))
    assert len(found) == bool(word)
    assert all(word in problem for problem in found)


def test_a_file_that_cannot_be_imported_is_reported():
    report = '<testcase classname="" name="tests.test_a"><error/></testcase>'
    (problem,) = problems(report, ["test_a.py"], {}, "")
    assert "no test" in problem


def test_only_imports_of_moved_names_change():
    old = "from paxos_rsm.errors import (\n    Busy, moved, gone\n)\nassert moved == 1"
    current = "from paxos_rsm.other import Busy, renamed as moved\nassert moved == 2"
    assert re.split(r"; |\n+", with_moved_imports(old, current)) == [
        "from paxos_rsm.errors import Busy",
        "from paxos_rsm.other import renamed as moved",
        "from paxos_rsm.errors import gone",
        "assert moved == 1",
    ]


def test_only_the_default_port_is_refused():
    for address in (("127.0.0.1", 23790), "unix.sock"):
        refuse_default_port("socket.connect", (None, address))
    with pytest.raises(pytest.fail.Exception, match="default port"):
        refuse_default_port("socket.connect", (None, ("::1", 2379, 0, 0)))


def test_the_selection_is_up_to_date():
    changelog = (ROOT / "CHANGELOG.md").read_text("utf-8")
    assert VERSION in re.findall(r"^## \[([\d.]+)\]", changelog, re.MULTILINE)[:2]
    assert [each for each in CORRECTED.values() if each not in fixes_since(VERSION, changelog)] == []
    assert [name for name in HARNESS if not (ROOT / "tests" / name).exists()] == []
