"""Generates short method bodies, and runs each as a command and as plain Python.

``python -m tests.unit.objects.method_bodies COUNT`` prints a verdict for each seed, and fails if a body is ``wrong``.
"""

import logging
import sys
from collections import Counter, OrderedDict, UserDict, defaultdict, deque  # noqa: F401
from collections.abc import Collection, Mapping, Set
from dataclasses import dataclass
from datetime import date
from enum import Enum
from functools import cache
from random import Random
from types import SimpleNamespace
from uuid import UUID

from paxos_rsm.objects import Replicated, command
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.methods import RETURNED
from tests.unit.objects.rounds import AT, with_effects

EQUAL, REFUSED, LISTED, WRONG = "equal", "refused", "listed", "wrong"
# The differences that the manual lists, in its words.
COPIED, OLD_NAME = "Storing a collection copies it", "misses later changes"


class Colour(Enum):
    RED = "red"


ID, DAY = UUID(int=1), date(2030, 1, 1)
CONVERTED = {ID: str(ID), DAY: str(DAY), Colour.RED: "red"}


class Row(list): ...


class Tags(set): ...


class Ring(deque): ...


@dataclass
class Order:
    a_list: list[int]
    a_deque: deque[int]
    a_set: set[int]
    a_dict: dict[int, int]
    groups: defaultdict[str, list[int]]
    totals: dict[str, int]


def fill(self):
    for kind, make in {
        "list": list,
        "deque": deque,
        "set": set,
        "dict": lambda keys: dict.fromkeys(keys, 1),
    }.items():
        setattr(self, f"a_{kind}", make([1, 2]))
        setattr(self, f"{kind}s", {"a": make([2, 3]), "b": make([4])})
    self.order = Order([1, 5], deque([1, 5]), {1, 5}, {1: 5}, defaultdict(list, a=[6]), {ID: 1})
    self.maybe, self.out = [7], []
    self.totals, self.seen, self.counts = {ID: 1, "a": 2}, {ID, "a"}, Counter({ID: 2, "a": 1})
    self.recent, self.history = OrderedDict({ID: 1, "a": 2}), defaultdict(list, {ID: [1]})
    self.pairs = {(ID, 1): 1}


class Subject(Replicated):
    a_list: list[int]
    a_deque: deque[int]
    a_set: set[int]
    a_dict: dict[int, int]
    lists: dict[str, list[int]]
    deques: dict[str, deque[int]]
    sets: dict[str, set[int]]
    dicts: dict[str, dict[int, int]]
    order: Order
    maybe: list[int] | None
    totals: dict[str, int]
    seen: set[str]
    counts: Counter[str]
    recent: OrderedDict[str, int]
    history: defaultdict[str, list[int]]
    pairs: dict[tuple[str, int], int]
    out: list[int]

    def __init__(self):
        fill(self)

    @command
    def run(self, body: str) -> None:
        exec(body, globals() | {"self": self})


# ---- bodies ------------------------------------------------------------------------------------------------

NEW = {
    "list": ["[8]", "Row([8])"],
    "deque": ["deque([8])", "Ring([8])"],
    "set": ["{1, 8}", "Tags({2, 8})"],
    "dict": ["{8: 1}", "defaultdict(int)", "OrderedDict({8: 1})", "UserDict({8: 1})"],
}
CHANGES = {
    "list": [".append(9)", ".clear()", ".reverse()", "[slice(1)] = [0]"],
    "deque": [".append(9)", ".appendleft(0)", ".rotate()"],
    "set": [".add(9)", ".discard(2)", ".clear()"],
    "dict": ["[9] = 1", "[2] = 7", ".pop(1, None)"],
}
OPERATORS = {"list": ["+="], "deque": ["+="], "set": ["|=", "&=", "-=", "^="], "dict": ["|="]}
WITH_KEYS = """
DICT[KEY] = DICT.get(KEY, 0) + 5
DICT[ID] += 1
DICT.setdefault(KEY, 7)
DICT.update({KEY: 3})
del DICT[ID]
self.out.append(DICT.pop(KEY, 0))
self.out.append(KEY in DICT)
self.out.append((KEY, 1) in DICT.items())
self.out.append(len(DICT.keys() OP {KEY}))
self.out.append(len({KEY} OP DICT.keys()))
self.recent.move_to_end(ID)
self.recent.move_to_end(ID, last=False)
self.history[KEY].append(2)
self.history[KEY] += [3]
self.pairs[KEY, 1] = self.pairs.get((KEY, 1), 0) + 1
self.counts.update([KEY])
self.counts += Counter([KEY])
self.counts &= Counter([KEY])
self.counts = self.counts + Counter([KEY])
self.counts = self.counts - Counter([KEY])
self.seen.add(KEY)
self.seen.discard(KEY)
self.seen.remove(ID)
self.seen OP= {KEY}
self.seen = self.seen OP {KEY}
self.seen.intersection_update([KEY, "a"])
self.out.append(len({KEY} OP self.seen))
self.out += [KEY in self.seen, self.seen <= {KEY, "a"}, self.seen >= {KEY}, self.seen == {KEY, "a"}]
self.order.totals[KEY] = self.order.totals.get(KEY, 0) + 1
""".strip().splitlines()


def body_of(seed):
    """Returns statements as ``(target, operator, source)``. One without an operator has the rest as its source."""
    random = Random(seed)
    return list((_with_aliases if seed % 4 else _with_keys)(random.choice, random.randint(1, 4)))


def _with_keys(choice, length):
    for _ in range(length):
        line = choice(WITH_KEYS).replace("DICT", choice(["self.totals", "self.counts", "self.recent"]))
        yield (
            "",
            "",
            line.replace("KEY", choice(["ID", "ID", "DAY", "Colour.RED"])).replace("OP", choice("|&-^")),
        )


def _with_aliases(choice, length):
    kind = choice(["list", *NEW])
    places = [f"self.a_{kind}", f"self.{kind}s['a']", f"self.order.a_{kind}"]
    places += [choice(["self.maybe", "self.order.groups['a']"])] if kind == "list" else []

    def source(*names):
        moved = f"self.{kind}s.pop('b', {NEW[kind][0]})"
        return choice(
            [*names, *places, moved, choice(NEW[kind]), choice(NEW[kind]), f"{choice(places)}.copy()"]
        )

    yield "x", "=", source()
    yield "y", "=", source("x")
    for _ in range(length):
        target = choice(["x", "x", "y", choice(places), choice(places)])
        yield choice(
            [
                (choice(places), "=", source(*"xxxxxy")),
                (target, choice(OPERATORS[kind]), source("y")),
                (target, "", choice(CHANGES[kind])),
            ]
        )


def text_of(*statements):
    return "; ".join((" " if each[1] else "").join(each) for each in statements)


# ---- the comparison ----------------------------------------------------------------------------------------


def content(value):
    """Returns a value without the classes of its collections, and with the keys that storing gives."""
    if isinstance(value, int | str):
        return value
    if isinstance(value, Subject | SimpleNamespace):
        return [content(getattr(value, name)) for name in Subject.__annotations__]
    if isinstance(value, Order):
        return content(vars(value))
    if isinstance(value, Mapping):
        return [(content(key), content(each)) for key, each in value.items()]
    if isinstance(value, Collection):
        return (sorted if isinstance(value, Set) else list)(map(content, value))
    return CONVERTED[value]


def _collections_in(state):
    found = [*vars(state).values(), *vars(state.order).values()]
    nested = state.lists, state.deques, state.sets, state.dicts, state.order.groups
    return found + [each for outer in nested for each in outer.values()]


def in_plain_python(body):
    """Returns the state after a body, or None if it raises, and a listed difference that the body has met."""
    fill(state := SimpleNamespace())
    names, listed = globals() | {"self": state}, ""
    shared, stored, outdated = [], [], []

    def count(value, values):
        return sum(each is value for each in values)

    for target, operator, source in body:
        if target and operator != "=":
            changed = eval(target, names)
            if count(changed, _collections_in(state)) > 1:
                shared.append(changed)
            if target not in names and count(changed, stored):
                outdated.append(changed)
        if any(count(names.get(each), outdated) for each in (target, source)):
            listed = OLD_NAME
        try:
            exec(text_of((target, operator, source)), names)
        except (KeyError, TypeError):
            return None, listed
        if operator == "=" and target not in names:
            stored.append(eval(target, names))
    if any(count(each, _collections_in(state)) < 2 for each in shared):
        listed = COPIED  # the command must fail only if the sharing lasts until its end
    return content(state), listed


@cache
def _machine():
    return with_effects(Subject)


def as_command(body):
    """Returns the answer to a body, and the state after its effect."""
    machine = _machine()
    mark = machine.begin()
    effect = machine.record(definition_of(Subject).methods["run"].call([text_of(*body)], {}), AT)
    machine.end(mark, undo=True)
    mark = machine.begin()
    outcome = machine.apply_effect(effect.encoded(), AT), content(machine.object)
    machine.end(mark, undo=True)
    return outcome


def verdict(seed):
    """Returns EQUAL, REFUSED with the error, LISTED with the difference, or WRONG with the body."""
    body = body_of(seed)
    (expected, listed), (answer, state) = in_plain_python(body), as_command(body)
    if not answer.startswith(RETURNED):
        return (EQUAL, "") if expected is None else (REFUSED, answer[1:].decode())
    if state == expected:
        return EQUAL, ""
    return (LISTED, listed) if listed else (WRONG, text_of(*body))


if __name__ == "__main__":
    logging.disable()
    totals = Counter()
    for seed in range(int(sys.argv[1])):
        print(seed, *(found := verdict(seed)))  # noqa: T201
        totals[found[0]] += 1
    print(dict(totals), file=sys.stderr)  # noqa: T201
    sys.exit(WRONG in totals)
