"""The collections behave like those of Python, forget what a failed command did, and leave old snapshots alone."""

from collections import deque
from random import Random

import pytest

from paxos_rsm.objects.state.effects import PatchWriter, apply_patches
from paxos_rsm.objects.state.journal import Journal
from paxos_rsm.objects.state.shapes import pieces
from tests.unit.objects.places import shape_of


def dict_step(rnd):
    """Draws the name of a method and its arguments."""
    key, value = rnd.choice("abcde"), rnd.randrange(10)
    others = dict.fromkeys(rnd.sample("abcde", rnd.randrange(4)), value)
    steps = [("__setitem__", key, value), ("pop", key, None), ("setdefault", key, value), ("update", others)]
    return rnd.choice([*steps, (rnd.choice(["popitem", "clear"]),)])


def deque_step(rnd):
    """Draws the name of a sequence method and its arguments."""
    at, value = rnd.randint(-5, 5), rnd.randrange(10)
    bounds = [rnd.choice([None, *range(-5, 6)]) for _ in range(2)]
    return rnd.choice(
        [
            (rnd.choice(["append", "appendleft", "remove", "rotate"]), rnd.randint(-3, 3)),
            ("insert", 2 * at, value),
            ("__setitem__", at, value),
            ("__delitem__", at),
            ("__delitem__", slice(*bounds, rnd.choice([None, 1, 2, -1, -2]))),
            (rnd.choice(["pop", "popleft", "clear", "reverse", "sort"]),),
            ("extend", rnd.choices(range(10), k=rnd.randrange(4))),
        ]
    )


def list_step(rnd):
    """Draws the name of a sequence method and its arguments, including ``pop`` with an index."""
    return ("pop", rnd.randint(-3, 3)) if rnd.random() < 0.12 else deque_step(rnd)


def outcome_of(container, step):
    """Returns the result of a method, or the exception that it raises."""
    name, *arguments = step
    try:
        return getattr(container, name)(*arguments)
    except (KeyError, IndexError, ValueError, AttributeError, TypeError) as error:
        return type(error)


def listed(container):
    """Returns the elements of a container in their order, or the items of a dict."""
    return list(container.items() if hasattr(container, "items") else container)


def run_steps(rnd, draw, ours, theirs):
    """Calls the same methods of both containers, which must do the same."""
    for _ in range(rnd.randrange(6)):
        step = draw(rnd)
        assert outcome_of(ours, step) == outcome_of(theirs, step), step
        assert (listed(ours), len(ours)) == (listed(theirs), len(theirs)), step


@pytest.mark.parametrize(
    ("python", "draw"),
    [(dict[str, int], dict_step), (list[int], list_step), (deque[int], deque_step)],
    ids=["dict", "list", "deque"],
)
def test_a_collection_behaves_like_the_builtin_and_undoes_failed_commands(python, draw):
    """``ours`` is the replicated collection, and ``theirs`` is the built-in one."""
    for seed in range(100):
        rnd, journal, views = Random(seed), Journal(), []
        ours, theirs = shape_of(python, "x").load((), journal), python()
        journal.end(-1)
        for _ in range(rnd.randrange(12)):
            views.append((journal.view({"x": ours}), listed(theirs)))
            kept = theirs.copy()
            mark = journal.begin()
            run_steps(rnd, draw, ours, theirs)
            middle = theirs.copy()
            nested = journal.begin()  # a command that calls another one, which fails
            run_steps(rnd, draw, ours, theirs)
            journal.end(nested, undo=True)
            assert listed(ours) == listed(middle), seed
            fails = rnd.random() < 0.5
            journal.end(mark, undo=fails)
            theirs = kept if fails else middle
            assert listed(ours) == listed(theirs), seed

        # Each snapshot view still has the content from when it was taken.
        for view, then in views:
            assert [each for piece in pieces(ours, view) for each in piece] == then, seed


def set_step(rnd):
    """Draws the name of a set method and its arguments."""
    others = rnd.sample("abcde", rnd.randrange(4))
    updates = ["update", "difference_update", "intersection_update", "symmetric_difference_update"]
    steps = [(rnd.choice(["add", "discard", "remove"]), rnd.choice("abcde")), (rnd.choice(updates), others)]
    return rnd.choice([*steps, *steps, (rnd.choice(["pop", "clear"]),)])


@pytest.mark.parametrize(
    ("python", "draw"),
    [(dict[str, int], dict_step), (set[str], set_step), (list[int], list_step), (deque[int], deque_step)],
    ids=["dict", "set", "list", "deque"],
)
def test_the_effect_of_a_command_gives_another_server_the_same_elements_in_the_same_order(python, draw):
    def new_state():
        journal = Journal()
        journal.end(-1)
        return journal, {"_journal": journal, "x": shapes["x"].load((), journal)}

    shapes, rnd = {"x": shape_of(python, "x")}, Random(1)
    (journal, state), (other_journal, other) = new_state(), new_state()
    for number in range(150):
        # Run a command with three inner commands, of which the second fails.
        mark = journal.begin()
        journal.begin_notes()
        for fails in (False, True, False):
            nested = journal.begin()
            for _ in range(rnd.randrange(4)):
                outcome_of(state["x"], draw(rnd))
            journal.end(nested, undo=fails)
        patches = PatchWriter(state, shapes).patches()
        journal.end(mark)

        # The other server applies the effect, undoes it, and applies it again.
        for undo in (True, False):
            before, mark = listed(other["x"]), other_journal.begin()
            apply_patches(other, shapes, patches)
            other_journal.end(mark, undo=undo)
            assert listed(other["x"]) == (before if undo else listed(state["x"])), number


def test_a_set_keeps_insertion_order_and_sorts_the_plain_sets_that_it_receives():
    tags = shape_of(set[str], "x").store({"b", "a", "d", "c"}, Journal())
    tags.add("A")
    tags |= {"z", "y"}
    assert list(tags) == ["a", "b", "c", "d", "A", "y", "z"]
    assert list(tags - {"a"} | {"f", "e"}) == ["b", "c", "d", "A", "y", "z", "e", "f"]
    assert list({"f", "e"} | tags & {"y", "a"}) == ["e", "f", "a", "y"]
    assert list(tags ^ {"f", "e", "a"}) == ["b", "c", "d", "A", "y", "z", "e", "f"]
    assert tags.union({"k"}).intersection("ka") == {"a", "k"}
    assert tags.issuperset("ab")
    assert tags.pop() == "z"
    tags.difference_update("abcdA")
    assert tags == {"y"}


def test_a_plain_set_is_sorted_when_it_is_added_to_a_sequence():
    items = shape_of(deque[str], "x").store({"b", "a", "d", "c"}, Journal())
    items.extendleft({"f", "g", "e"})
    items += {"y", "x", "z"}
    assert list(items) == list("gfeabcdxyz")
    letters = shape_of(list[str], "x").store(["ab"], Journal())
    letters[1:] = {"d", "c", "e"}
    assert letters == ["ab", "c", "d", "e"]


@pytest.mark.parametrize("has_snapshot", [False, True])
def test_a_snapshot_makes_no_difference_to_a_command_that_changes_what_it_iterates_over(has_snapshot):
    journal = Journal()
    items = shape_of(list[int], "x").store([1, 1, 2, 2, 3], journal)
    stock = shape_of(dict[str, int], "x").store({"a": 1}, journal)
    journal.end(-1)
    view = journal.view({"items": items, "stock": stock}) if has_snapshot else None
    journal.begin()
    for item in items:
        items.remove(item)
    assert items == [1, 2]  # as Python does it
    keys = iter(stock)
    stock[next(keys) + "b"] = 2
    with pytest.raises(RuntimeError, match="changed size"):
        next(keys)
    if view is not None:
        assert list(pieces(items, view)) == [[1, 1, 2, 2, 3]]


def test_a_snapshot_in_progress_is_not_affected_by_commands():
    journal = Journal()
    numbers = shape_of(dict[int, int], "x").store({number: number for number in range(1000)}, journal)
    journal.end(-1)
    parts = pieces(numbers, journal.view({"numbers": numbers}))
    found = next(parts)
    for change in (numbers.popitem, numbers.clear, lambda: numbers.update({5: 6})):
        mark = journal.begin()
        change()
        journal.end(mark)
        found += next(parts)
    assert found == [(number, number) for number in range(1000)]


def test_collections_inside_collections_undo_their_changes():
    journal = Journal()
    teams = shape_of(dict[str, list[set[int]]], "x").store({"a": [{1}]}, journal)
    journal.end(-1)
    mark = journal.begin()
    teams["a"][0].add(2)
    teams["a"] += [{3}]
    teams.setdefault("b", []).append({4})
    assert teams == {"a": [{1, 2}, {3}], "b": [{4}]}
    journal.end(mark, undo=True)
    assert teams == {"a": [{1}]}


def test_a_value_may_come_from_a_generator_that_clears_the_dict():
    journal = Journal()
    teams = shape_of(dict[str, list[int]], "x").store({"a": [1], "b": [2]}, journal)

    def drained():
        found = [number for team in teams.values() for number in team]
        teams.clear()
        yield from found

    mark = journal.begin()
    teams["a"] = drained()
    assert teams == {"a": [1, 2]}
    journal.end(mark, undo=True)
    assert teams == {"a": [1], "b": [2]}


def test_key_views_have_a_fixed_order_and_iteration_skips_deleted_keys():
    stock = shape_of(dict[str, int], "x").store(dict.fromkeys("fdbace", 1), Journal())
    assert (
        list(stock.keys() & {"a", "b", "c", "d"}) == list({"a", "b", "c", "d"} & stock.keys()) == list("dbac")
    )
    assert list({"z", "y", "a"} | stock.keys()) == list("ayzfdbce")
    seen = []
    for key in stock:
        seen.append(key)
        stock.pop("b", None)
    assert seen == list("fdace")


def test_an_iteration_does_not_depend_on_the_memory_of_a_dict():
    """Where keys were deleted, Python's dict has holes. It removes them when it grows, below a running iteration."""
    journal = Journal()
    stock = shape_of(dict[int, int], "x").store(dict.fromkeys(range(100), 1), journal)
    for number in range(60):
        del stock[number]
    journal.end(-1)
    journal.begin()
    numbers = iter(stock.items())
    assert next(numbers) == (60, 1)
    nested = journal.begin()
    stock.update(dict.fromkeys(range(100, 200), 1))
    journal.end(nested, undo=True)
    with pytest.raises(RuntimeError, match="changed during iteration"):
        next(numbers)
    assert next(reversed(stock.keys())) == 99
    assert list(reversed(stock.values())) == [1] * 40
