"""The comparison of two dumps, and its lines."""

import json
import tracemalloc
from copy import deepcopy
from random import Random

import pytest

from paxos_rsm.machines.user_code.states.dump_text import change_lines, where_dumps_differ
from paxos_rsm.machines.user_code.states.dumps import DumpChangeKind, compare_dumps


def lines(old, new):
    dumps = [each if isinstance(each, bytes) else json.dumps(each).encode() for each in (old, new)]
    return change_lines(compare_dumps(*dumps), 100)


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ({"a": [1]}, {"a": [1]}, []),
        (0, 1, ["changed .: 0 -> 1"]),
        ({"a": 1}, {"a": True}, ["changed .a: 1 -> true (type changed from int to bool)"]),
        ([[0]], [[False]], ["changed .[0][0]: 0 -> false (type changed from int to bool)"]),
        ({"a": None}, {"a": {}}, ["changed .a: null -> {} (type changed from None to dict)"]),
        ({"a": float("nan"), "b": 1}, {"a": float("nan")}, ["lost .b: 1"]),
        ({"a": float("nan")}, {"a": "NaN"}, ['changed .a: NaN -> "NaN" (type changed from float to str)']),
        ({"a": 1, "b": 2}, {"c": 3, "b": 4}, ["lost .a: 1", "changed .b: 2 -> 4", "added .c: 3"]),
        ({"a": {"x": 1, "y": 2}}, {"b": {"y": 2, "x": 1}}, ["renamed .a to .b"]),
        ({"a": 0, "b": 0}, {"c": 0, "d": 0}, ["renamed .a to .c", "renamed .b to .d"]),
        ({"a": 0, "b": 0}, {"c": 0}, ["lost .b: 0", "renamed .a to .c"]),
        ({"a b": {"é": 1}}, {"a b": {}}, ['lost .["a b"]["é"]: 1']),
        ({"q": [1, 2]}, {"q": [2, 1]}, ["reordered .q: [1, 2] -> [2, 1]"]),
        ([1, 2, 3, 3], [2, 3], ["lost .[0]: 1", "lost .[3]: 3"]),
        ([1], [0, 1], ["added .[0]: 0"]),
        ([{"n": 1}, 5], [5, {"n": 2}], ["changed .[0].n: 1 -> 2"]),
    ],
)
def test_each_change_has_its_kind_and_its_path_for_jq(old, new, expected):
    assert lines(old, new) == expected


def test_more_than_three_like_siblings_share_a_line():
    def shelves(count, **fields):
        return {"shelves": [{f"p{n}": {"n": n, **fields} for n in range(count)}]}

    assert len(lines(shelves(3, reserved=46), shelves(3))) == 3
    assert lines(shelves(1204, reserved=46), shelves(1204)) == [
        "lost .shelves[0][].reserved in 1,204 places, such as 46"
    ]
    assert lines(shelves(4, reserved=46), shelves(4, held=46)) == [
        "renamed .shelves[0][].reserved to .held in 4 places"
    ]


@pytest.mark.parametrize(
    ("old", "new", "kind"),
    [
        (b'{"a":1,"b":2}', b'{"b":2,"a":1}', DumpChangeKind.RESPELLED),
        (b"[1]", b"[1.0]", DumpChangeKind.RESPELLED),
        (b"[1]", b"\xef\xbb\xbf[1]\r\n", DumpChangeKind.RESPELLED),
        (b"\x80\x04", b"{}", DumpChangeKind.NOT_JSON),
        (b"", b"0", DumpChangeKind.NOT_JSON),
        pytest.param(b"[" * 200_000, b"[" * 200_001, DumpChangeKind.NOT_JSON, id="deep"),
    ],
)
def test_dumps_with_other_bytes_are_never_equal(old, new, kind):
    assert [each.kind for each in compare_dumps(old, new)] == [kind]
    assert len(lines(old, new)) == 1


@pytest.mark.parametrize("offset", [0, 4095, 4096, 100_000])
def test_other_formats_show_their_first_different_bytes(offset):
    (line,) = lines(b"\x80" * offset + b"<nut" + bytes(9000), b"\x80" * offset + b"<bolt" + bytes(9000))
    old, new = line.split(" -> ")
    assert "<nut" in old
    assert "<bolt" in new
    assert len(line) < 200


def test_lines_are_short_and_cannot_control_a_terminal():
    text = "\x1b[2J\x9b\u202e\n\ud800" * 1000
    for line in lines({text: 1, "a": text + "x", "b": text}, {"a": text + "y", text + "z": text}):
        assert line.isprintable()
        assert len(line) < 1500


def test_a_summary_counts_the_changes_that_it_omits():
    old = {"a": {"a": 1}, "b": {"b": 2}, "c": {"c": 3}, "d": {"d": 4}, "e": {"e": 5}}
    summary = where_dumps_differ(json.dumps(old).encode(), json.dumps({key: {} for key in old}).encode())
    assert summary == "lost .a.a: 1; lost .b.b: 2; lost .c.c: 3; and 2 more"


@pytest.mark.slow
def test_like_changes_need_no_memory_beyond_the_parsed_dumps():
    old, new = (json.dumps({f"k{n}": [value] for n in range(5000)}).encode() for value in (1, 2))

    def peak_bytes(work):
        tracemalloc.start()
        try:
            work()
            return tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()

    parsing = peak_bytes(lambda: (json.loads(old), json.loads(new)))
    assert peak_bytes(lambda: compare_dumps(old, new)) < 1.2 * parsing


def random_value(rng, depth=4):
    if depth == 0:
        return rng.choice([None, True, False, 0, 1, 2.5, "", "a"])
    items = [random_value(rng, rng.randrange(depth)) for _ in range(rng.randint(1, 5))]
    if rng.random() < 0.5:
        return items
    return {f"k{n}": item for n, item in enumerate(items)}


@pytest.mark.parametrize("seed", range(5))
def test_one_edit_of_a_random_document_is_found_with_its_value(seed):
    rng = Random(seed)
    for _ in range(100):
        old = random_value(rng)
        new = deepcopy(old)
        path, value = [], new
        while isinstance(value, dict | list):
            parent = value
            path.append(rng.choice(list(parent) if isinstance(parent, dict) else range(len(parent))))
            value = parent[path[-1]]
        parent[path[-1]] = "edited"

        (change,) = compare_dumps(json.dumps(old).encode(), json.dumps(new).encode())
        assert (change.kind, change.old, change.new) == (DumpChangeKind.CHANGED, value, "edited")
        found = old  # an equal item of an array may stand for the edited one
        for step in change.path:
            found = found[step]
        assert found == value


PRICE = {"$": "Decimal", "value": "1.50"}


@pytest.mark.parametrize(
    ("old", "new", "types"),
    [
        (PRICE, 999.99, "Decimal to float"),
        ({"$": "Plan", "value": "PRO"}, "FREE", "Plan to str"),
        (5, PRICE, "int to Decimal"),
        (PRICE, PRICE | {"value": "2"}, None),
        (5, {"$": "int", "value": "0x1f"}, None),
        ([], {"$": "list", "$id": 0, "value": []}, None),
        ([], {"$ref": 0}, None),
    ],
)
def test_a_line_names_both_types_if_they_differ(old, new, types):
    [line] = lines({"a": old}, {"a": new})
    assert line.partition(" (type changed from ")[2] == (f"{types})" if types else "")


def test_a_changed_type_does_not_hide_among_changed_values():
    old = {name: {"limit": 1} for name in "abcde"}
    new = {name: {"limit": 2} for name in "abcd"} | {"e": {"limit": "2"}}
    values, types = lines(old, new)
    assert "in 4 places" in values
    assert ".e.limit" in types
    assert "int to str" in types


def pairs(entries, name="dict"):
    return {"$": name, "value": [list(entry) for entry in entries]}


@pytest.mark.parametrize("name", ["dict", "defaultdict", "Counter", "OrderedDict"])
def test_the_entries_of_a_declared_dict_are_paired_by_key(name):
    old = pairs([(10, {"n": 0}), (11, {"n": 1}), (12, {"n": 2})], name)
    new = pairs([(13, {"n": 9}), (12, {"n": 3}), (11, {"n": 1, "m": 0})], name)
    assert lines(old, new) == [
        'lost .value[0]: [10, {"n": 0}]',
        "changed .value[2][1].n (key 12): 2 -> 3",
        "added .value[1][1].m (key 11): 0",
        'added .value[0]: [13, {"n": 9}]',
    ]


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        (pairs([(1, 5)]), {}, ["lost .value[0]: [1, 5]"]),
        ({"$": "Counter", "value": {}}, pairs([(1, 5)], "Counter"), ["added .value[0]: [1, 5]"]),
        (pairs([(1, 5)]), {"1": 5}, ['changed .value[0][0]: 1 -> "1" (type changed from int to str)']),
        (pairs([(1, 5)]), pairs([(1, 5)], "Counter"), ['changed .["$"]: "dict" -> "Counter"']),
        (
            pairs([(1, 5), (2, 6)]),
            pairs([(2, 6), (1, 5)]),
            ["reordered .value: [[1, 5], [2, 6]] -> [[2, 6], [1, 5]]"],
        ),
        (
            pairs([({"x": 1}, 5), ({"x": 2}, 6)]),
            pairs([({"x": 2, "y": 0}, 6)]),
            ['lost .value[0]: [{"x": 1}, 5]', 'added .value[1][0].y (key {"x": 2}): 0'],
        ),
    ],
)
def test_a_declared_dict_may_change_its_form(old, new, expected):
    assert lines(old, new) == expected


def test_records_of_an_array_are_paired_although_they_gain_a_field():
    old = [{"cents": cents} for cents in range(10)]
    new = [{**record, "rating": 0} for record in old[1:]]
    assert lines(old, new) == ['lost .[0]: {"cents": 0}', "added .[].rating in 9 places, such as 0"]
