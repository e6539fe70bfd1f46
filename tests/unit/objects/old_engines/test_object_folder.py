"""Folders in a log without forms."""

from paxos_rsm.objects.machine.object_folder import ObjectFolder
from tests.unit.objects.machine.carts import Cart, call, of_first_release


class Later:
    class Cart(Cart):
        changes: int = 100
        note: str = "new"


def test_a_newer_class_creates_objects_with_the_old_initial_values():
    """``Later.Cart`` starts ``changes`` at 100, but must count from 0 like the other server."""
    old, new = of_first_release(), ObjectFolder(Later.Cart())
    call(old, "a", "add", "bolt")
    new.restore(old.snapshot())
    for machine in (old, new):
        call(machine, "b", "add", "bolt")
    assert [(each.object.changes, each.object.note) for each in new.stored.entries.values()] == [
        (1, "new")
    ] * 2
    assert old.running_digest() == new.running_digest()
    old.local.check_lacking = lambda _: None  # as in the releases without forms
    old.restore(new.snapshot())  # a server that has not been upgraded yet
    assert call(old, "b", "add", "bolt") == 2
