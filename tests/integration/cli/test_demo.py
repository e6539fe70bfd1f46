"""``paxos-rsm demo`` runs to its end."""

import os
import re
import subprocess
import sys
import time

import pytest

TIMEOUT_S = 90
"""Seconds. This is three times the usual duration, for busy machines."""


@pytest.mark.parametrize("flags", [pytest.param([], marks=pytest.mark.fast), ["--grpcio"]])
def test_demo(tell, flags):
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PAXOS_RSM_")}
    began = time.monotonic()
    ended = subprocess.run(
        [sys.executable, "-m", "paxos_rsm.cli", "demo", *flags],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        env=environment,
        check=False,
    )
    tell(f"demo ended after {time.monotonic() - began:.1f} s")
    assert ended.returncode == 0, ended.stdout + ended.stderr
    assert "no acknowledged write was lost" in ended.stdout
    assert len(set(re.findall(r"^ +\d+  (\d+\.\w{4}|-) ", ended.stdout, re.MULTILINE))) > 1, "one ballot"
    assert "Traceback" not in ended.stderr
