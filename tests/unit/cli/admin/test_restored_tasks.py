"""No copy of a service runs its tasks unless the operator asks for that."""

import pytest

from paxos_rsm.cli.admin.load_test import LoadVerdict, try_to_load
from paxos_rsm.machines.pausing import logged_terms_of
from paxos_rsm.services.machine.service_machine import parts_of
from paxos_rsm.store.codec import KvCodec
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.testing.inspection.saved_state import read_backup_at
from tests.support.outbox import Outbox
from tests.support.till import ADD, AT, Till, call_of, noticed
from tests.unit.cli.helpers import ROOT, refused, run, shown
from tests.unit.slot_log.datadir.helpers import backup_bytes

OUTBOX = "tests.support.outbox:Outbox"


def save(machine, path, name=OUTBOX):
    path.write_bytes(backup_bytes(machine.snapshot(), name))
    return str(path)


def with_due_task(path):
    machine = noticed(Outbox())
    machine.apply(call_of(ADD, note=str(path)), AT)
    return machine


def paused():
    machine = noticed(Outbox())
    machine.time_out([logged_terms_of(machine).pausing_timeout()], AT)
    return machine


def holding(machine):
    parts_of(machine).snapshots.holds_tasks = True
    return machine


def restored(backup, directory, *options, cls=Outbox):
    """Returns the ID of the new cluster, and the machine with which it starts."""
    output = shown("snapshot", "restore", backup, "--data-dir", str(directory), *options)
    machine = cls()
    machine.restore(read_backup_at(directory / "initial").slices)
    return output["cluster_id"], machine


@pytest.mark.parametrize(
    "make",
    [Outbox, lambda: noticed(Outbox()), paused, lambda: holding(noticed(Till()))],
    ids=["before the terms", "no pending call", "paused", "held, and without tasks by now"],
)
def test_a_restore_demands_a_choice_and_changes_nothing_without_one(tmp_path, make):
    backup, directory = save(make(), tmp_path / "b.db"), tmp_path / "new"
    message = refused("snapshot", "restore", backup, "--data-dir", str(directory))
    assert "--tasks run" in message
    assert "--tasks hold" in message
    assert not directory.exists()


@pytest.mark.parametrize("was_held", [False, True])
@pytest.mark.parametrize("choice", ["run", "hold"])
def test_the_choice_replaces_that_of_the_backup_and_keeps_all_else(tmp_path, was_held, choice):
    original = with_due_task("a")
    original.apply(call_of(ADD, "key", note="b"), AT)
    parts_of(original).snapshots.holds_tasks = was_held
    _, copy = restored(save(original, tmp_path / "b.db"), tmp_path / "new", "--tasks", choice)

    assert parts_of(copy).snapshots.holds_tasks == (choice == "hold")
    parts_of(copy).snapshots.holds_tasks = was_held
    assert copy.digest() == original.digest()


def test_only_members_with_the_same_choice_form_a_cluster(tmp_path):
    backup = save(noticed(Outbox()), tmp_path / "b.db")
    held, also_held, running = (
        restored(backup, tmp_path / str(number), "--tasks", choice)[0]
        for number, choice in enumerate(["hold", "hold", "run"])
    )
    assert held == also_held != running


def test_a_service_without_tasks_needs_no_choice_but_can_be_held_for_its_next_version(tmp_path):
    backup = save(noticed(Till()), tmp_path / "b.db", "till:Till")
    assert not parts_of(restored(backup, tmp_path / "a", cls=Till)[1]).snapshots.holds_tasks
    assert parts_of(restored(backup, tmp_path / "b", "--tasks", "hold", cls=Till)[1]).snapshots.holds_tasks


def test_the_runbooks_choice_also_suits_the_store(tmp_path):
    backup = save(
        KeyValueMachine(KvCodec()), tmp_path / "b.db", "paxos_rsm.machines.kv.machine:KeyValueMachine"
    )
    shown("snapshot", "restore", backup, "--data-dir", str(tmp_path / "new"), "--tasks", "run")


@pytest.mark.slow
def test_loading_a_backup_with_the_users_class_runs_no_task(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    customer = tmp_path / "customer"
    backup = save(with_due_task(customer), tmp_path / "b.db")

    assert try_to_load(OUTBOX, tmp_path / "b.db") is LoadVerdict.LOADED
    assert str(customer) in run("state", backup, "--machine", OUTBOX).stdout
    assert not customer.exists()
