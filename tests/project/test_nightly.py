"""The table of ``make nightly`` tells passed, failed and missing parts apart."""

import re
import subprocess
import sys

import pytest

from tests.manual import ROOT
from tools import nightly
from tools.nightly import Part

NO_BROWSER = "SKIPPED [2] tests/test_page.py:7: there is no chromium"


def part(name, output="", status=0, **options):
    return Part(name, (sys.executable, "-c", f"print({output!r}); exit({status})"), **options)


def rows(capsys):
    table = capsys.readouterr().out.rpartition("\npart ")[2]
    return {name: rest for name, *rest in re.findall(r"^(\w+) +(\D+?) +\d+ *(.*)", table, re.MULTILINE)}


@pytest.mark.slow
def test_every_part_runs_and_has_its_row(capsys):
    parts = [
        part("red", "1 failed, 3 passed", 1),
        part("green", "3 passed"),
        part("some", f"{NO_BROWSER}\n1 passed, 2 skipped"),
        part("none", f"{NO_BROWSER}\n2 skipped"),
        part("half", status=4, incomplete_status=4),
        part("absent", status=1, missing="needs Linux"),
    ]
    assert nightly.run_all(parts, []) == 1
    found = rows(capsys)
    assert [outcome for outcome, _ in found.values()] == ["FAILED", "passed", "passed", *["not run"] * 3]
    assert "repeat" in found["red"][1]
    assert found["some"][1] == found["none"][1] == "2 skipped: there is no chromium"
    assert found["absent"][1] == "needs Linux"


def test_parts_can_be_chosen(capsys):
    assert nightly.run_all([part("red", status=1), part("green")], ["green"]) == 0
    assert rows(capsys) == {"red": ["not run", "not chosen"], "green": ["passed", ""]}


@pytest.mark.slow
def test_an_unknown_part_is_refused():
    command = [sys.executable, "-m", "tools.nightly", "sim,mutant"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == 2
    assert "'mutant'" in done.stderr


@pytest.mark.slow
def test_the_parts_are_targets_of_the_makefile():
    makefile = (ROOT / "Makefile").read_text()
    for each in nightly.all_parts(seed=1):
        assert each.command[0] != "make" or f"\n{each.command[2]}:" in makefile, each.name
