"""Runs the comparisons with etcd for a moment: each figure must have a sample of ours and one of etcd's."""

import json
import os
import subprocess
import sys
from shutil import which

import pytest

from tests.etcd.real_etcd import HOW_TO_INSTALL, etcd_path, etcdctl_path

ROWS = ("tls-rate-100", "events", "stale", "command")


def test_rows_of_ordinary_use(tmp_path):
    if etcd_path() is None or etcdctl_path() is None:
        pytest.skip(f"etcd or etcdctl is not installed; {HOW_TO_INSTALL}")
    if which("h2load") is None:
        pytest.skip("h2load is not installed; on Debian and Ubuntu: apt-get install -y nghttp2-client")
    result = tmp_path / "result.json"
    command = [sys.executable, "-m", "benchmarks.peers", "--rounds", "1", "--seconds", "0.2"]
    subprocess.run([*command, "--rows", ",".join(ROWS), "--json", result], check=True)
    rows = json.loads(result.read_text(encoding="utf-8"))["rows"]
    assert [*rows] == [*ROWS]
    for row in rows.values():
        assert "not_measured" not in row, row
        for figure in row.values():
            assert len(figure["ours"]) == len(figure["theirs"]) == 1


def test_a_write_over_a_distance_takes_at_least_a_round_trip():
    if etcd_path() is None:
        pytest.skip(f"etcd is not installed; {HOW_TO_INSTALL}")
    probe = ["unshare", "--net", "setpriv", "ip", "link"]
    if not (which("unshare") and os.access("/dev/net/tun", os.W_OK)) or subprocess.call(probe):
        pytest.skip("needs a network namespace with a TUN device, ip and setpriv; run it as root on Linux")
    options = "--round-trips-ms 80 --loss-percent 0 --parts load --seconds 0.5"
    command = [sys.executable, "-m", "benchmarks.distances", *options.split()]
    printed = subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout
    rows = [line.split(" | ") for line in printed.splitlines() if line.startswith("| 80 ms")]
    assert [row[2] for row in rows] == ["paxos_rsm", "etcd"]
    for *_, slowest in rows:
        assert float(slowest.strip("*").split()[0]) >= 0.08
