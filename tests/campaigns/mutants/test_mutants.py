"""Every planted bug fits the present code, and one is found at once."""

import builtins
import json
import re
import subprocess
import symtable
import sys
from pathlib import Path

import pytest

from tests.campaigns.mutants.__main__ import SEEDS_FILE, main
from tests.campaigns.mutants.catalogue import MUTANTS
from tests.campaigns.mutants.hunt import BrokenMutant, checked
from tests.campaigns.mutants.mutant import DoesNotApply, Edit, Mutant, mutated, source_of

ROOT = Path(__file__).resolve().parents[3]


def undefined_names(source, module):
    """Returns the global names that a module uses and does not define. Raises SyntaxError."""
    top = symtable.symtable(source, module, "exec")
    tables, used = [top], set()
    for table in tables:
        tables += table.get_children()
        used |= {each.get_name() for each in table.get_symbols() if each.is_global()}
    defined = {each.get_name() for each in top.get_symbols() if each.is_local()}
    return {name for name in used - defined - set(dir(builtins)) if not name.startswith("__")}


def test_each_applies_and_uses_only_names_that_exist():
    misfits = []
    for mutant in MUTANTS:
        for module in mutant.modules:
            before = source_of(module)
            try:
                after = mutated(mutant, module, before)
                assert after != before
                assert not undefined_names(after, module)
            except (DoesNotApply, SyntaxError, AssertionError) as error:
                misfits.append(f"{mutant.name}: {error!r}")
    assert not misfits, "\n".join(misfits)


@pytest.mark.parametrize(
    "failure",
    [
        "n2 stopped: NameError: name '_Session' is not defined",
        "AttributeError: 'Node' object has no attribute 'x'",
        "ConfigError: a scenario has no parameter 'x'",
    ],
)
def test_a_bug_that_cannot_run_is_an_error_and_no_find(failure):
    with pytest.raises(BrokenMutant, match="Error"):
        checked(failure)
    assert checked("rule 3: n1 promises less than before") == "rule 3: n1 promises less than before"


def test_names_and_reasons_are_given_once():
    assert len({mutant.name for mutant in MUTANTS}) == len({mutant.why for mutant in MUTANTS}) == len(MUTANTS)
    assert all(mutant.rule for mutant in MUTANTS)
    assert len(MUTANTS) >= 32


SOURCE = """
def f(a, b):
    if a:
        return g(
            a, b
        )

def g(a, b): return a
"""


@pytest.mark.parametrize(
    ("at", "old", "why"),
    [("m:f", "nothing like this", "0 times"), ("m:f", "a", "3 times"), ("m:h", "return a", "there is no h")],
)
def test_what_does_not_fit_is_refused(at, old, why):
    with pytest.raises(DoesNotApply, match=why):
        Edit(at, old, "b").applied_to(SOURCE)


def test_spaces_and_line_breaks_do_not_matter():
    changed = """
def f(a, b):
    if a:
        b += 1
        return a

def g(a, b): return a
"""
    assert Edit("m:f", "return g( a, b )", "b += 1\nreturn a").applied_to(SOURCE) == changed


def test_edits_go_to_their_modules_only():
    also = (Edit("b:g", "return a", "return 3"), Edit("a:f", "if a", "if b"))
    mutant = Mutant("a:g", "return a", "return b", "name", "rule 1", "why", also=also)
    assert mutant.modules == ("paxos_rsm.a", "paxos_rsm.b")
    assert mutated(mutant, "paxos_rsm.a", SOURCE) == SOURCE.replace("if a", "if b").replace(
        ": return a", ": return b"
    )
    assert mutated(mutant, "paxos_rsm.b", SOURCE) == SOURCE.replace(": return a", ": return 3")
    assert mutated(mutant, "paxos_rsm.c", SOURCE) == SOURCE


def test_a_planted_bug_is_what_a_fresh_process_imports_and_the_file_stays():
    program = """
from tests.campaigns.mutants.mutant import DoesNotApply, Mutant, plant
text = "(members, members // 2 + 1, members // 2 + 1)"
mutant = Mutant("paxos.quorum:QuorumSizes.majority", text, "(members, 1, 1)", "m", "rule 10", "why")
plant(mutant)
from paxos_rsm.paxos.quorum import QuorumSizes
print(QuorumSizes.majority(5))
try:
    plant(mutant)
except DoesNotApply as error:
    print(error)
"""
    for _ in range(2):  # if the bug were cached with the module, the second process would not find the text
        done = subprocess.run(
            [sys.executable, "-c", program], cwd=ROOT, capture_output=True, text=True, check=True
        )
        told = done.stdout.splitlines()
        assert told[0] == "QuorumSizes(members=5, phase1=1, phase2=1)"
        assert "imported already" in told[1]
    from paxos_rsm.paxos.quorum import QuorumSizes

    assert QuorumSizes.majority(5).phase1 == 3


@pytest.fixture
def run(tmp_path, capfd):
    """Runs the command line. Returns its exit status and its output."""
    return lambda *line: (main([*line, "--seeds-file", str(tmp_path / "seeds")]), capfd.readouterr().out)


def test_a_bug_is_found_and_the_same_seeds_and_tests_pass_without_it(run, tmp_path):
    """A part of `make mutants`."""
    (tmp_path / "seeds").write_text('{"promise-not-persisted": 7}')
    status, output = run(
        "--only=promise-not-persisted", "--only=goaway-repeats-the-last-call", "--limit=200", "--events=300"
    )
    assert status == 0, output
    assert "2 of 2 found: 1 within 7 seeds of 300 events, 1 by named tests" in output
    assert json.loads((tmp_path / "seeds").read_text()) == {"promise-not-persisted": 7}


def test_a_seed_that_took_a_search_is_remembered(run, tmp_path):
    assert run("--only=accept-does-not-raise-promise", "--only=promise-not-persisted")[0] == 0
    assert list(json.loads((tmp_path / "seeds").read_text())) == ["accept-does-not-raise-promise"]


def test_the_committed_seeds_belong_to_simulated_bugs():
    assert json.loads(SEEDS_FILE.read_text()).keys() <= {each.name for each in MUTANTS if not each.tests}


def test_what_is_not_found_is_said(run):
    status, output = run("--only=deposed-leader-learns-and-announces", "--limit=1", "--events=10")
    assert status == 1
    assert "not found: deposed-leader-learns-and-announces" in output


def test_each_named_test_exists():
    for test in {test for mutant in MUTANTS for test in mutant.tests}:
        file, *names = test.partition("[")[0].split("::")
        source = (ROOT / file).read_text()
        assert all(re.search(rf"(def|class) {name}\b", source) for name in names), test


def test_a_test_outside_of_make_test_does_not_count():
    slow = "tests/campaigns/mutants/test_mutants.py::test_each_named_test_exists"
    program = f"from tests.campaigns.mutants.hunt import run_tests; run_tests([{slow!r}], fast=True)"
    done = subprocess.run([sys.executable, "-c", program], cwd=ROOT, capture_output=True, text=True)
    assert "BrokenMutant: `make test` does not run" in done.stderr
