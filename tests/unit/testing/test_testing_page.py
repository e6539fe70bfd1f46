"""The example in docs/keys/testing.md: its test fails with the printed output, and its fix passes.

``tests/integration/manual/test_keys_pages.py`` runs all blocks, and ``tests/campaigns`` plays the program for longer.
"""

import importlib
import re
from functools import partial
from pathlib import Path

import pytest

from examples import locks
from examples.lock_workload import LockWorkload
from paxos_rsm.testing import ProgramFailed, SimulationFailed, simulate, simulate_program

pytestmark = pytest.mark.manual

ROOT = Path(__file__).resolve().parents[3]
PAGE = (ROOT / "docs/keys/testing.md").read_text(encoding="utf-8")
BLOCKS = re.findall(r"(?:<!-- (\w+) -->\n)?```(\w+)\n(.*?)```", PAGE, re.DOTALL)
FIXED = ("what to do", "repeat it")


def block(name):
    """Returns the code block of the page that is marked with this name."""
    (found,) = [text for marked, _, text in BLOCKS if marked == name]
    return str(found)


@pytest.fixture
def page(tmp_path, monkeypatch):
    """The test on the page, as a module that other processes can import."""
    (tmp_path / "test_of_the_page.py").write_text(block("test"))
    monkeypatch.syspath_prepend(tmp_path)
    return importlib.import_module("test_of_the_page")


def shape(message):
    """Returns the parts of a message that are the same in every run."""
    lines = [line.removeprefix("E").strip() for line in message.splitlines()]
    parts = [line for line in lines if re.match(r"(what broke|what to do|shown by|repeat it):", line)]
    return [line if line.startswith(FIXED) else line.partition(":")[0] for line in parts]


def test_the_bug_is_found_as_the_page_says(page, monkeypatch):
    monkeypatch.setattr(page, "simulate", partial(simulate, seeds=5))  # the first one has it
    with pytest.raises(SimulationFailed) as failed:
        page.test_locks()
    first, *_ = str(failed.value).splitlines()
    assert re.sub(r"seed \d+", "seed 0", f"SimulationFailed: {first}\n") in block("output")
    seed = re.compile(r"\[\d+\], trace=\"seed\d+")
    assert [seed.sub("", line) for line in shape(str(failed.value))] == [
        seed.sub("", line) for line in shape(block("output"))
    ]
    assert failed.value.commands[-1].startswith(b"release door ")
    # A short run is enough: one client has the lock, two wait for it, and the lock passes to the one that releases it.
    assert 4 <= len(failed.value.commands) <= 30


@pytest.mark.slow
def test_the_seeds_of_the_page_find_the_missing_fencing_token():
    (program,) = [text for _, _, text in BLOCKS if "async def program" in text]
    (unfenced,) = re.findall(r"`(world\.process\(cashier.*?)`", PAGE)
    names = {}
    exec(program.replace("world.process(cashier, cluster.endpoints)", unfenced), names)
    names["simulate_program"] = partial(simulate_program, minimize_s=0)
    with pytest.raises(ProgramFailed, match="AssertionError"):
        names["test_every_payment_is_booked_once"]()


def test_the_fixed_machine_passes_and_its_workload_rejects_wrong_answers():
    report = simulate(locks.Locks, LockWorkload, seeds=3, events=300, hash_seeds=(0, 1))
    assert str(report).startswith("examples.locks:Locks: 3 seeds")
    assert "PYTHONHASHSEED 0, 1" in str(report)
    assert report.counts["queries"] > 0
    workload = LockWorkload()
    workload.answered(b"acquire door anna", b"yours")
    with pytest.raises(AssertionError, match="the door is held by anna, not by bert"):
        workload.answered(b"acquire door bert", b"yours")
    with pytest.raises(AssertionError, match="the door is held by anna, not by bert"):
        workload.queried(b"door", b"bert")
