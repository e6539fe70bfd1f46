"""One seed gives one run, whatever addresses and hashes the process has."""

import json
import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import pytest

from tests.campaigns.worlds import PROGRAMS

GROUPS = 8
"""The programs of a group share the start of an interpreter."""


def traces_in_a_new_process(names, hash_seed):
    output = subprocess.check_output(
        [sys.executable, "-m", "tests.campaigns.programs.traces", *names],
        cwd=Path(__file__).parents[3],
        env=os.environ | {"PYTHONHASHSEED": hash_seed},
    )
    return json.loads(output)


@pytest.mark.timeout(0)  # the simulator ends a program that hangs
@pytest.mark.parametrize("names", [list(PROGRAMS)[first::GROUPS] for first in range(GROUPS)], ids="-".join)
def test_every_world_has_the_same_trace_in_two_processes(names):
    with ThreadPoolExecutor() as threads:
        one, other = threads.map(partial(traces_in_a_new_process, names), ["1", "2"])
    for name in names:
        assert len(one[name]) > 1, f"{name} did not run"
        assert one[name] == other[name], name
