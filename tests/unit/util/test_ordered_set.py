import pytest

from paxos_rsm.util.ordered_set import OrderedSet


class Addressed:
    pass


@pytest.mark.parametrize("weak", [False, True])
def test_items_keep_the_order_of_their_first_insertion_and_may_leave_during_an_iteration(weak):
    items, ordered = [Addressed() for _ in range(100)], OrderedSet(weak=weak)
    for item in items + items[::-1]:
        ordered.add(item)
    for expected, item in zip(items, ordered, strict=True):
        assert item is expected
        ordered.remove(item)
    assert not ordered


def test_a_weak_set_forgets_a_freed_item():
    kept, ordered = Addressed(), OrderedSet(weak=True)
    ordered.add(Addressed())
    ordered.add(kept)
    assert list(ordered) == [kept]
