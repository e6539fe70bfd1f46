"""A rehearsal runs no task, and says so. A real restore of its backup runs the tasks that have waited."""

import subprocess
import sys

from tests.integration.command_line import ask, restore
from tests.support.till import ADD, GET, call_of, outcome

OUTBOX = "tests.support.outbox:Outbox"


def test_tasks_wait_in_a_rehearsal_and_run_after_a_real_restore(new_cluster, tmp_path):
    customer, backup = tmp_path / "customer", tmp_path / "b.db"
    original, rehearsal, real = (new_cluster(1, machine=OUTBOX) for _ in range(3))
    original.start()
    assert ask(original, "snapshot", "save", str(backup)).returncode == 0
    original["n1"].terminate()

    restore(rehearsal, rehearsal["n1"], backup, "--tasks", "hold")
    rehearsal.start()
    client = rehearsal.client()
    client.submit(call_of(ADD, note=str(customer)))
    client.submit(call_of(ADD, note="a second later", cents=1))
    rehearsal.wait_until(lambda: outcome(client.query(call_of(GET))), "scheduled command")
    for command in ("status", "doctor"):
        assert b"--tasks hold" in ask(rehearsal, command).stderr
    assert ask(rehearsal, "backup", "--to", str(tmp_path / "held"), "--machine", OUTBOX).returncode == 0
    rehearsal["n1"].terminate()
    assert not customer.exists()

    [held] = (tmp_path / "held").glob("*.db")
    restore(real, real["n1"], held, "--tasks", "run")
    real.start()
    real.wait_until(customer.exists, "task")
    assert b"--tasks hold" not in ask(real, "status").stderr


def test_a_rescue_demands_the_same_choice_even_of_a_lone_member(new_cluster, tmp_path):
    def rescue(*flags):
        words = (
            sys.executable,
            "-m",
            "paxos_rsm",
            "server",
            *member.flags,
            "--force-new-cluster",
            "--yes",
            *flags,
        )
        return subprocess.run(words, env=member.environment, capture_output=True, text=True)

    customer, cluster = tmp_path / "customer", new_cluster(1, machine=OUTBOX)
    member = cluster["n1"]
    cluster.start()
    member.terminate()
    refused = rescue()
    assert refused.returncode
    assert "--tasks hold" in refused.stderr

    assert rescue("--tasks", "hold").returncode == 0
    cluster.start()
    with cluster.client() as client:
        client.submit(call_of(ADD, note=str(customer)))
    assert b"--tasks hold" in ask(cluster, "status").stderr
    member.terminate()
    assert not customer.exists()

    assert rescue("--tasks", "run").returncode == 0
    cluster.start()
    cluster.wait_until(customer.exists, "task")
