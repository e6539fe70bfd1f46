"""When ``rollout.sh`` goes on past a new pod that is not ready. A script stands in for ``kubectl``."""

import os
import subprocess
from types import SimpleNamespace

import pytest

from paxos_rsm.services.upgrade.obstacles import Obstacles
from tests.integration.deployment.pods import MANIFEST

KUBECTL = """#!/bin/sh
case "$1 $2" in
"get statefulset") echo 2 2 3 new ;;
"get pods") echo >> rounds; [ "$(wc -l < rounds)" -le 4 ] && cat pods ;;
"delete pod") echo "$3" >> deleted; sed "s/^$3,.*/$3,new,,true,False/" pods > next; mv next pods ;;
exec*) cat status >&2 ;;
esac
"""
"""A replaced pod never gets ready. The fifth round fails, which ends the script."""


def advice(monkeypatch, *, snapshots_fail):
    monkeypatch.setattr(Obstacles, "_new_code", lambda self: "")
    members = SimpleNamespace(everybody=set(), codes={}, new=[])
    return str(Obstacles(members, None).no_pause(snapshots_fail=snapshots_fail))


@pytest.mark.parametrize(
    ("new_pod", "snapshots_fail", "deleted"),
    [("true,False", False, ["paxos-1"]), ("true,False", True, []), ("false,False", False, [])],
    ids=["the pause has timed out", "another obstacle", "the new pod is down"],
)
def test_a_repeated_run_replaces_one_more_pod(tmp_path, monkeypatch, new_pod, snapshots_fail, deleted):
    files = {
        "kubectl": KUBECTL,
        "sleep": "#!/bin/sh\n",
        "pods": f"paxos-0,old,,true,True\npaxos-1,old,,true,True\npaxos-2,new,,{new_pod}\n",
        "status": advice(monkeypatch, snapshots_fail=snapshots_fail),
        "deleted": "",
    }
    for name, text in files.items():
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o755)
    variables = {"PATH": f"{tmp_path}:{os.defpath}"}
    subprocess.run(["sh", MANIFEST.with_name("rollout.sh")], cwd=tmp_path, env=variables, capture_output=True)
    assert (tmp_path / "rounds").read_text() == "\n" * 5
    assert (tmp_path / "deleted").read_text().split() == deleted
