"""The classes in the manual are those of the examples. ``tests/manual.py`` says which tests run its programs."""

import inspect

import pytest

from examples.inventory import Inventory
from paxos_rsm.testing import simulate
from tests.manual import ROOT, all_blocks, without_docstrings


def programs(page):
    text = (ROOT / "docs" / page).read_text(encoding="utf-8")
    return [block.text for block in all_blocks(text) if block.language == "python"]


def test_the_shop():
    assert without_docstrings(inspect.getsource(Inventory)) in programs("build/objects.md")[0]


@pytest.mark.slow
def test_a_class_that_no_cluster_of_the_manual_serves():
    names = {}
    exec(next(block for block in programs("reference/objects.md") if "class Board" in block), names)
    simulate(names["Board"], seeds=1, events=200, hash_seeds=())
