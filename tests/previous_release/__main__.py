"""Runs the examples and public-API tests of the previous release. The exit status is 1 if there is a difference."""

import argparse
import subprocess
import sys

import pytest

from tests.compatibility.record import ROOT
from tests.previous_release import COMMIT, VERSION
from tests.previous_release.checkout import check_out
from tests.previous_release.selection import CORRECTED, EXAMPLES, FILES, LEFT_OUT
from tests.previous_release.verdict import fixes_since, problems

FOLDER = ROOT / "build" / "previous-release"
REPORT = FOLDER / "report.xml"


def main():
    parser = argparse.ArgumentParser(prog="make test-previous", description=__doc__)
    parser.add_argument("prefixes", nargs="*", metavar="PREFIX", help="such as unit/client, or examples")
    parser.add_argument("--workers", type=int, default=1, help="test processes (default: 1)")
    given = parser.parse_args()
    for prefix in given.prefixes:
        if prefix != "examples" and not any(file.startswith(prefix) for file in FILES):
            parser.error(f"no selected file starts with {prefix!r}")
    files = [file for file in FILES if file.startswith(tuple(given.prefixes) or "")]
    print(f"== {len(files)} test files of {VERSION} ({COMMIT}), in {FOLDER}", flush=True)
    check_out(FOLDER)

    options = [
        "-q",
        "--tb=short",
        "-m",
        "not nightly",
        "--continue-on-collection-errors",
        f"--junitxml={REPORT}",
    ]
    options += ["-p", "default_port", *(f"--deselect=tests/{test}" for test in LEFT_OUT)]
    if given.workers > 1:
        options += [f"-n{given.workers}", "--dist=loadfile"]
    command = [sys.executable, "-m", "pytest", *options, *(f"tests/{file}" for file in files)]
    found = []
    if files:
        status = subprocess.run(command, cwd=FOLDER).returncode
        if status not in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED):
            sys.exit(f"pytest did not complete the run (exit status {status})")
        fixes = fixes_since(VERSION, (ROOT / "CHANGELOG.md").read_text("utf-8"))
        found += problems(REPORT.read_bytes(), files, CORRECTED, fixes)
    simulation = [sys.executable, "-m", "tests.campaigns.worlds", "1-1", *EXAMPLES]
    if "examples" in (given.prefixes or ["examples"]) and subprocess.run(simulation, cwd=FOLDER).returncode:
        found.append("an example has failed in the simulator")
    for test, reason in LEFT_OUT.items():
        print(f"left out: {test}: {reason}")
    for test, quotation in CORRECTED.items():
        print(f"may fail: {test}: {quotation}")
    print(*found, f"verdict: {'blocked' if found else 'ok'}", sep="\n")
    return int(bool(found))


if __name__ == "__main__":
    sys.exit(main())
