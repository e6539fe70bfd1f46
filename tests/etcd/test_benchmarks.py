"""Runs the comparison for a moment: each row must have a figure of ours and one of each peer."""

import subprocess
import sys

import pytest

from benchmarks.peers.__main__ import missing
from benchmarks.peers.table import MANUAL_TITLES


def part_of(title):
    return "go" if title.startswith("Go") else "locks" if "lock" in title else "calls"


@pytest.mark.parametrize(("part", "rows", "systems"), [("calls", 13, 2), ("go", 40, 2), ("locks", 20, 3)])
def test_each_row_has_a_figure_for_each_system(part, rows, systems):
    if commands := missing([part]):
        pytest.skip(f"needs: {' && '.join(commands)}")
    options = "--only", part, "--rounds", "1", "--seconds", "0.5"
    printed = subprocess.check_output([sys.executable, "-m", "benchmarks.peers", *options], text=True)
    lines = [line for line in printed.splitlines() if line.startswith("| ")][1:]
    assert [line.count("(") for line in lines] == [systems] * rows  # each figure has one parenthesis
    in_manual = {title for title in MANUAL_TITLES if part_of(title) == part}
    assert in_manual <= {line.split("|")[1].strip() for line in lines}


def test_growth_compares_both_sizes_with_etcd():
    command = [sys.executable, "-m", "benchmarks.growth", "--only", "page", "--scale", "0.001"]
    printed = subprocess.check_output(command, text=True, encoding="utf-8")
    assert [printed.count(each) for each in ("longest pause", "× etcd", "× the cost")] == [2, 2, 1]


def test_a_fleet_recovers_from_a_restart_of_our_servers_and_of_etcd():
    options = "--etcd", "--clients", "3", "--seconds", "0.3", "--bcrypt-cost", "4"
    printed = subprocess.check_output(
        [sys.executable, "-m", "benchmarks.fleet", *options, "idle", "rolling", "all"], text=True
    )
    assert [printed.count(each) for each in ("CPU time per client", "3 views current")] == [2, 4]
    assert printed.count("ms per handshake") == 2
    assert printed.count("TLS group: ") == 2
    assert " 0.0 handshakes" not in printed.splitlines()[0]
