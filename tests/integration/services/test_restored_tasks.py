"""A rehearsal runs no task, and says so. A real restore of its backup runs the tasks that have waited."""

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
