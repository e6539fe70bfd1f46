"""The whole life of a cluster, with the same steps for the store, for ``--machine`` and for an embedded server."""

import json
import sys
from contextlib import contextmanager
from urllib.request import urlopen

import pytest

from paxos_rsm.testing.local.errors import LocalClusterError
from tests.integration.command_line import ask, printed, restore
from tests.integration.waiting import TIMEOUT_S, eventually, same_state, status_now

MODULE = "tests.integration.cluster.journal"
MACHINE = f"{MODULE}:Journal"
KINDS = {
    "store": {},
    "machine": {"machine": MACHINE},
    "embedded": {"command": [sys.executable, "-m", MODULE]},
}
OPTIONS = {"snapshot-log-bytes": 64 * 1024}
LINE_BYTES = 20_000
"""More than the tail that the log keeps after a snapshot, so that a new member needs the snapshot."""
PATIENT = ("--command-timeout=60s", "--dial-timeout=60s")
RESCUE = ("--force-new-cluster", "--yes")


class Life:
    """A cluster, and the lines that it has acknowledged."""

    def __init__(self, kind, new_cluster):
        self.has_store = kind == "store"
        self.new_cluster = lambda size, **more: new_cluster(size, options=OPTIONS, **KINDS[kind], **more)
        self.cluster = self.new_cluster(3)
        self.lines = []
        machine = ("--machine", MACHINE)
        self.right_flags, self.wrong_flags = ((), machine) if self.has_store else (machine, ())

    def write(self):
        self.lines.append(line := (b"%03d" % len(self.lines)).ljust(LINE_BYTES, b"."))
        with self.cluster.client(timeout_s=TIMEOUT_S) as client:
            return client.put(line[:3], line) if self.has_store else client.submit(line)

    def check(self):
        """Checks that the cluster takes a write, and that every running server then has all lines."""
        self.write()
        with self.cluster.client(timeout_s=TIMEOUT_S) as client:
            if self.has_store:
                assert [client.get(line[:3]).value for line in self.lines] == self.lines
            else:
                assert client.query(b"").split() == self.lines
        eventually(lambda: same_state(self.cluster), "equal states")

    def run(self, line):
        done = ask(self.cluster, *line.split(), *PATIENT)
        assert done.returncode == 0, (line, done.stderr)
        return done.stdout

    def start_all(self):
        self.cluster.start(timeout_s=TIMEOUT_S)
        eventually(
            lambda: not any(m.learner for each in self.cluster for m in status_now(each).members), "voters"
        )


@contextmanager
def by_command(server, *flags):
    """Within the block, ``paxos-rsm server`` starts this server. Only ``flags`` name its machine."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(server, "_command", None)
        patch.setattr(
            server, "flags", [*(each for each in server.flags if each not in ("--machine", MACHINE)), *flags]
        )
        yield


def refusal(server, *flags):
    with by_command(server, *flags):
        server.start()
    assert server.wait(TIMEOUT_S) > 0
    return server.log().splitlines()[-1]


def kill(life):
    life.cluster.kill()
    assert "--machine" in refusal(life.cluster["n1"], *life.wrong_flags)
    life.start_all()


def snapshot(life):
    def is_compacted():
        life.write()
        life.run("snapshot take")
        return all(status_now(server).compacted_slot for server in life.cluster)

    eventually(is_compacted, "compaction")


def add_member(life):
    new = life.cluster.add()
    life.run(f"member add n4 --peer-urls {new.peer_url}")
    assert "--machine" in refusal(new, *life.wrong_flags)
    life.start_all()
    eventually(lambda: status_now(new).snapshot_slot, "fetched snapshot")
    life.run("member remove n3")
    life.cluster.remove("n3")


def replace_member(life):
    def is_replaced():
        """The leader refuses until it has noticed that the member is down."""
        done = ask(life.cluster, "member", "replace", "n2", *PATIENT)
        assert done.returncode == 0 or b"is running" in done.stderr, done.stderr
        return done.returncode == 0

    life.cluster["n2"].kill()
    life.cluster["n2"].wipe()
    eventually(is_replaced, "replacement")
    try:
        life.start_all()
    except LocalClusterError:
        if "start the server again" not in life.cluster["n2"].log():  # the others were too busy to answer
            raise
        life.start_all()


def upgrade(life):
    """The store has no code of users, so it only restarts. test_mixed_versions.py upgrades its release."""
    for server in life.cluster:
        assert life.write() == b"1" or life.has_store
        assert server.terminate(TIMEOUT_S) == 0
        server.environment["JOURNAL_VERSION"] = "2"
        life.start_all()
    if not life.has_store:
        eventually(lambda: life.write() == b"2", "version 2")


def operate(life):
    for line in (
        "endpoint health --cluster",
        "endpoint status --cluster",
        "member list",
        "alarm list",
        "alarm disarm",
        "defrag",
        "log",
        "log-level info",
        "top --once",
        "auth status",
        f"backup --to {life.cluster.directory}/backups",
    ):
        life.run(line)
    rows = json.loads(printed(life.cluster, "status", "--digest", "-w", "json", *PATIENT))
    assert len({row["digest"] for row in rows}) == 1
    assert b"n1, n2, n4" in ask(life.cluster, "doctor", *PATIENT).stderr  # its verdict depends on the load
    for path in ("health", "livez", "readyz", "metrics", "overview"):
        eventually(lambda path=path: answers(f"http://{life.cluster['n1'].endpoint}/{path}"), path)
    for line in (
        "get k",
        "ls",
        "export",
        "del k",
        "lease list",
        "lease timetolive 1",
        "endpoint hashkv",
        "role add r",
    ):
        done = ask(life.cluster, *line.split(), *PATIENT)
        assert done.returncode == (0 if life.has_store else 1), (line, done.stderr)
        assert life.has_store or b"key-value store" in done.stderr, (line, done.stderr)
    eventually(lambda: ask(life.cluster, "move-leader", *PATIENT).returncode == 0, "new leader")


def answers(url):
    try:
        with urlopen(url, timeout=TIMEOUT_S) as response:
            return response.read()
    except OSError:
        return None


def rescue(life):
    life.cluster.kill()
    for name in ("n2", "n4"):
        life.cluster.remove(name)
    survivor = life.cluster["n1"]
    life.run(f"verify {survivor.data_dir}")
    assert "--machine" in refusal(survivor, *life.wrong_flags, *RESCUE)
    if not life.has_store:
        assert "Journal" in refusal(survivor, "--machine", "examples.counter:Counter", *RESCUE)
    with by_command(survivor, *life.right_flags, *RESCUE):
        life.start_all()
    assert survivor.terminate(TIMEOUT_S) == 0
    if not life.has_store:
        survivor.environment["JOURNAL_VERSION"] = "1"
        assert "version 2" in refusal(survivor, *life.right_flags)
        survivor.environment["JOURNAL_VERSION"] = "2"
    life.start_all()


def back_up_and_restore(life):
    file = life.cluster.directory / "backup.db"
    life.run(f"snapshot save {file}")
    life.run(f"snapshot status {file}")
    life.cluster.kill()
    life.cluster = life.new_cluster(1, environment={"JOURNAL_VERSION": "2"})
    restored = life.cluster["n1"]
    restore(life.cluster, restored, file)
    assert "--machine" in refusal(restored, *life.wrong_flags)
    if not life.has_store:
        restored.environment["JOURNAL_VERSION"] = "1"
        assert "version 2" in refusal(restored, *life.right_flags)
        restored.environment["JOURNAL_VERSION"] = "2"
    life.start_all()


@pytest.mark.parametrize("kind", KINDS)
def test_no_step_in_the_life_of_a_cluster_loses_a_write(kind, new_cluster):
    life = Life(kind, new_cluster)
    for step in (
        Life.start_all,
        kill,
        snapshot,
        add_member,
        replace_member,
        upgrade,
        operate,
        rescue,
        back_up_and_restore,
    ):
        step(life)
        life.check()
