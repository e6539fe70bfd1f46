"""Branches are found in the source of a module, and counted while they run."""

import importlib
import sys
from collections import Counter

import pytest

from paxos_rsm.lab.engine.branches import BranchCounter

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
def test_every_suite_is_a_branch_but_for_defences():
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


def test_they_are_counted_as_they_run(box):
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


def branches_of(text, tmp_path, monkeypatch):
    (tmp_path / "marked.py").write_text(text)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.delitem(sys.modules, "marked", raising=False)
    importlib.invalidate_caches()
    return [name.split(": ", 1)[1] for name in BranchCounter(["marked"]).branches]


def test_marked_branches_do_not_count_and_neither_do_those_in_them(tmp_path, monkeypatch):
    text = """
def f(x):
    if x == 1:  # not simulated: rare
        if x < 5:
            return 1
    elif x == 2:
        # not simulated: rare
        return 2
    else:  # not simulated: rare
        return 3
    while x:
        return 4
"""
    assert branches_of(text, tmp_path, monkeypatch) == ["def f(x):", "while x:"]


@pytest.mark.parametrize(
    "statement",
    ["return x", "if x: raise ValueError", "if x:  # not simulated: rare\n        if x: return 1"],
)
def test_a_mark_without_a_branch_is_an_error(statement, tmp_path, monkeypatch):
    text = f"def f(x):\n    x += 1\n    {statement}  # not simulated: rare\n"
    with pytest.raises(ValueError, match=r"marked.py: the marks in lines \[\d\] belong to no branch"):
        branches_of(text, tmp_path, monkeypatch)
