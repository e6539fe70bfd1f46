"""Branches are found in the source of a module, and counted while they run."""

import importlib
import sys
from collections import Counter

import pytest

from paxos_rsm.testing.engine.branches import BranchCounter, not_simulated
from paxos_rsm.testing.engine.coverage import MODULES

TOY = '''"""A module of a few branches."""

from typing import Protocol


class Shape(Protocol):
    def area(self) -> int:
        """Nobody runs this."""
        return 1


class Box:
    """A class."""

    def put(self, x):
        """A method."""
        if x < 0:
            raise ValueError("a defence")
        if x == 0:
            return "nothing"
        elif x == 1:
            return "one"
        else:
            for _ in range(x):
                if x > 5 and (
                    x > 6
                ):
                    x -= 1
            else:
                x += 1
        return x

    def ask(self, x):
        match x:
            case int():
                return "number"
            case str() | bytes():
                return (
                    "text"
                )
        try:
            len(x)
        except TypeError:
            x = None
        while x:
            x = x[1:]

        def inner():
            return x

        return inner()


def never():
    ...


def alone(): return 3
'''


NAMES = [
    "box.py:15: def put(self, x):",
    "box.py:19: if x == 0:",
    "box.py:21: elif x == 1:",
    "box.py:23: else:",
    "box.py:24: for _ in range(x):",
    "box.py:25: if x > 5 and (",
    "box.py:29: else:",
    "box.py:33: def ask(self, x):",
    "box.py:35: case int():",
    "box.py:37: case str() | bytes():",
    "box.py:43: except TypeError:",
    "box.py:45: while x:",
    "box.py:48: def inner():",
    "box.py:58: def alone(): return 3",
]


@pytest.fixture
def box(tmp_path, monkeypatch):
    """Imports the toy module."""
    (tmp_path / "box.py").write_text(TOY)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.delitem(sys.modules, "box", raising=False)
    return importlib.import_module("box")


@pytest.mark.usefixtures("box")
def test_every_block_is_a_branch_unless_it_only_raises():
    counter = BranchCounter(["box"])
    assert sorted(counter.branches) == sorted(NAMES)
    assert counter.counts == Counter(dict.fromkeys(NAMES, 0))


def reached(box, *calls):
    """Returns the lines that lead to the branches that these calls reach, and how often."""
    counter = BranchCounter(["box"])
    with counter:
        for method, argument in calls:
            getattr(box.Box(), method)(argument)
    hits = Counter()
    for name, times in counter.counts.items():
        hits[name.split(": ", 1)[1]] += times
    return dict(+hits)


def test_branches_are_counted_as_they_run(box):
    put, ask, inner = "def put(self, x):", "def ask(self, x):", "def inner():"
    assert reached(box) == {}
    assert reached(box, ("put", 0), ("put", 0)) == {put: 2, "if x == 0:": 2}
    assert reached(box, ("put", 1)) == {put: 1, "elif x == 1:": 1}
    assert reached(box, ("put", 2)) == {put: 1, "else:": 2, "for _ in range(x):": 2}
    assert reached(box, ("put", 7)) == {put: 1, "else:": 2, "for _ in range(x):": 7, "if x > 5 and (": 1}
    assert reached(box, ("ask", 5)) == {ask: 1, "case int():": 1}
    assert reached(box, ("ask", "a")) == {ask: 1, "case str() | bytes():": 1}
    assert reached(box, ("ask", [1, 2])) == {ask: 1, "while x:": 2, inner: 1}
    assert reached(box, ("ask", None)) == {ask: 1, "except TypeError:": 1, inner: 1}


@pytest.mark.usefixtures("box")
@pytest.mark.parametrize(
    ("key", "lines"),
    [
        ("alone", [58]),
        ("Box.ask.inner", [48]),
        ("Box.ask", [33, 35, 37, 43, 45, 48]),
        ("Box.put: if x == 0", [19]),
        ("Box.put: if x == 1", [21]),
        ("Box.put: else of if x == 1", [23, 24, 25, 29]),
        ("Box.put: for _ in range(x)", [24, 25]),
        ("Box.put: else of for _ in range(x)", [29]),
        ("Box.put: if x > 5 and (x > 6)", [25]),
        ("Box.ask: case str() | bytes()", [37]),
        ("Box.ask: except TypeError", [43]),
        ("Box.ask: while x", [45]),
    ],
)
def test_an_exempt_branch_is_not_counted_and_neither_are_those_in_it(key, lines):
    counted = BranchCounter(["box"], exempt={"box": [key]}).branches

    assert sorted(int(name.split(":")[1]) for name in set(NAMES) - set(counted)) == lines


def test_a_repeated_condition_is_exempted_by_its_number(tmp_path, monkeypatch):
    (tmp_path / "twice.py").write_text("def f(x):\n    if x:\n        x -= 1\n    if x:\n        x -= 1\n")
    monkeypatch.syspath_prepend(tmp_path)

    counter = BranchCounter(["twice"], exempt={"twice": ["f: if x #2"]})

    assert counter.branches == ["twice.py:1: def f(x):", "twice.py:2: if x:"]


@pytest.mark.usefixtures("box")
@pytest.mark.parametrize(
    "keys",
    [
        pytest.param(["Box.renamed"], id="no such function"),
        pytest.param(["Box.put: if x == 2"], id="no such condition"),
        pytest.param(["Box.put: if x < 0"], id="only raises"),
        pytest.param(["Box.put", "Box.put: if x == 0"], id="inside an exempt branch"),
    ],
)
def test_an_exemption_that_matches_no_branch_is_an_error(keys):
    with pytest.raises(ValueError, match="no branch"):
        BranchCounter(["box"], exempt={"box": keys})


def test_every_exemption_in_the_list_matches_a_branch_of_the_protocol():
    entries = not_simulated()

    assert set(entries) <= set(MODULES)
    assert BranchCounter(entries).branches  # raises if an entry matches no branch
