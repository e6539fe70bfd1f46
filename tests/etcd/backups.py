"""Saves backups with etcdctl, and reads the contents that a restored store must have."""

from pathlib import Path
from typing import Any

from tests.etcd.etcdctl import Etcdctl

PATIENT = "--command-timeout=60s"
ROOT, APP, WRONG = [(PATIENT, "--user", user) for user in ("root:secret", "app:word", "app:wrong")]
OTHER_HEADERS = ("cluster_id", "member_id", "raft_term")


def seen(etcdctl: Etcdctl, revisions: range) -> dict[str, Any]:
    """Returns all keys at each revision, and the leases with their keys."""
    leases = [f"{each['id']:x}" for each in etcdctl.json("lease", "list")["leases"]]
    answers = {
        f"revision {each}": etcdctl.json("get", "", "--prefix", "--rev", str(each)) for each in revisions
    }
    answers |= {
        f"lease {each}": etcdctl.json("lease", "timetolive", each, "--keys") for each in sorted(leases)
    }
    for answer in answers.values():
        for name in ("header", "ttl", *OTHER_HEADERS):  # the time begins again
            answer.pop(name, None)
        if "keys" in answer:
            answer["keys"] = sorted(answer["keys"] or [])  # etcd has any order
    return answers


def saved(etcdctl: Etcdctl, file: Path, *user: str) -> Path:
    """Saves a backup with etcd's own command, from one endpoint."""
    etcdctl.at(etcdctl.endpoints[0])(*user, "snapshot", "save", str(file))
    return file
