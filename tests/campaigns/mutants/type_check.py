"""Checks the code of planted bugs with mypy.

A mutant with an outdated call, name or attribute crashes. A test then fails, but not because of the mutant's bug.

Mutants that change different functions share one run of mypy, on a copy of the package. So the number of runs depends
on the function with the most mutants, not on the size of the catalogue.
"""

import ast
import json
import os
import shutil
import subprocess
import sys
from itertools import count, product
from pathlib import Path

from tests.campaigns.mutants.mutant import lines_of, mutated, source_of

ROOT = Path(__file__).resolve().parents[3]

HARMLESS = {"unreachable", "redundant-expr", "unused-ignore", "var-annotated"}
"""mypy's error codes that result from disabling a piece of code, as many bugs do. All other codes count."""
UNKNOWN = "an unknown mutant"
"""Stands for the name if an error is outside the changed functions."""


class MutantChecker:
    """Keeps a copy of the package and mypy's cache in a folder, so that only the first run checks every module."""

    def __init__(self, folder):
        self._folder = folder
        self._times = count(1)
        shutil.copytree(
            ROOT / "paxos_rsm", folder / "paxos_rsm", ignore=shutil.ignore_patterns("__pycache__")
        )
        shutil.copy(ROOT / "pyproject.toml", folder)

    def errors(self, mutants):
        """Returns the name of the mutant, the code and the message of each error. Raises DoesNotApply."""
        return [error for batch in batches(mutants) for error in self._check(batch)]

    def _check(self, batch):
        sources = {}
        for mutant in batch:
            for module in mutant.modules:
                sources[module] = mutated(mutant, module, sources.get(module) or source_of(module))
        try:
            for module, source in sources.items():
                self._write(module, source)
            reports = self._run_mypy()
        finally:
            for module in sources:
                self._write(module, source_of(module))
        return [
            (_culprit(each, batch, sources), each["code"], f"{each['file']}: {each['message']}")
            for each in reports
            if each["severity"] == "error" and each["code"] not in HARMLESS
        ]

    def _write(self, module, source):
        path = self._folder / _file_of(module)
        path.write_text(source, encoding="utf-8")
        # mypy trusts its cache if a file has the same size, and was changed within the same second.
        seconds = next(self._times)
        os.utime(path, (seconds, seconds))

    def _run_mypy(self):
        """Returns mypy's reports. Raises RuntimeError if mypy cannot check the code."""
        command = [sys.executable, "-m", "mypy", "--output", "json", "paxos_rsm"]
        done = subprocess.run(command, cwd=self._folder, capture_output=True, text=True)
        reports = [json.loads(line) for line in done.stdout.splitlines() if line.startswith("{")]
        if done.returncode != 0 and not (done.returncode == 1 and reports):
            raise RuntimeError(f"mypy ended with {done.returncode}: {done.stdout}{done.stderr}")
        return reports


def batches(mutants):
    """Divides the mutants into lists in which no two change the same function."""
    found = []
    for mutant in mutants:
        for batch in found:
            if not any(_overlap(mutant, other) for other in batch):
                batch.append(mutant)
                break
        else:
            found.append([mutant])
    return found


def _overlap(mutant, other):
    """Whether two mutants change the same function or class, or one that contains the other's."""
    return any(
        f"{one.at}.".startswith(f"{two.at}.") or f"{two.at}.".startswith(f"{one.at}.")
        for one, two in product(mutant.edits, other.edits)
    )


def _file_of(module):
    path = Path(*module.split("."))
    return path / "__init__.py" if (ROOT / path).is_dir() else path.with_suffix(".py")


def _culprit(report, batch, sources):
    """Returns the name of the mutant that has changed the function with the error."""
    for mutant in batch:
        for edit in mutant.edits:
            if _file_of(edit.module) == Path(report["file"]):
                first, end = lines_of(edit.function, ast.parse(sources[edit.module]))
                if first < report["line"] <= end:
                    return mutant.name
    return UNKNOWN
