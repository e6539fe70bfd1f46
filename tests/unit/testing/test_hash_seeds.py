"""Comparing results with other processes, and finding the reason for a difference."""

import sys
from functools import partial
from random import Random

import pytest

from paxos_rsm.errors import ConfigError
from paxos_rsm.machines.base import Position
from paxos_rsm.testing.engine.another_day import OFFSET_S
from paxos_rsm.testing.simulating.contract.case import LoggedCommand
from paxos_rsm.testing.simulating.hash_seeds.answers import first_difference
from paxos_rsm.testing.simulating.hash_seeds.job import ExecutedCommands, Replay, command_from_json
from paxos_rsm.testing.simulating.hash_seeds.processes import OtherProcess, find_cause, run_processes, workers
from paxos_rsm.testing.simulating.hash_seeds.reference import Reference
from tests.unit.testing import broken_machines as broken


def job(machine, commands, workload=broken.Names, whole=()):
    """Returns a job in which other processes replay these commands, and simulate the seeds in ``whole``."""
    executed = ExecutedCommands(
        0, [LoggedCommand(Position(2, n), data) for n, data in enumerate(commands)], ()
    )
    return Replay(
        Reference.of(machine, "machine"), Reference.of(workload, "workload"), 200, {}, [executed], whole
    )


def test_a_reference_loads_the_same_class_or_function():
    for found in (broken.Right, broken.adds_and_takes):
        reference = Reference.of(found, "machine")
        assert reference.module == broken.__name__
        assert reference.load() is found


def test_a_module_outside_the_import_path_is_loaded_from_its_file(tmp_path):
    (tmp_path / "elsewhere_only.py").write_text("class Machine:\n    pass\n")
    reference = Reference("elsewhere_only", str(tmp_path / "elsewhere_only.py"), "Machine")
    try:
        assert reference.load().__name__ == "Machine"
    finally:
        sys.modules.pop("elsewhere_only", None)
    with pytest.raises(ModuleNotFoundError):
        Reference("nowhere_at_all", "", "Machine").load()


def test_what_other_processes_cannot_import_is_refused_with_the_reason():
    class Local(broken.Right):
        pass

    class Main(broken.Right):
        pass

    Main.__module__, Main.__qualname__ = "__main__", "Main"
    for found, why in (
        (Local, "inside a function"),
        (lambda rnd: b"", "a lambda"),
        (Main, "__main__, the program that was started"),
        (broken.Names(), "an object that exists only in this process"),
        (partial(broken.Right), "an object that exists only in this process"),
    ):
        with pytest.raises(ConfigError, match=why) as refused:
            Reference.of(found, "workload")
        assert "hash_seeds=()" in str(refused.value)


def test_other_processes_replay_commands_and_simulate_seeds():
    commands = [b"add x anna", b"take x", b"take x"]
    with workers([OtherProcess(1), OtherProcess(2, OFFSET_S)]) as run:
        first, second = run(job(broken.Right, commands, whole=[1]))
        raised, _ = run(job(broken.RaisesAtOnce, commands))
        today, another_day = run(job(broken.AsksTheDateByDatetime, commands))

    # A correct machine answers alike under another hash seed and date.
    assert first == second
    assert [row[0] for row in first["answers"][0]] == ["b'ok'", "b'anna'", "b'error: unknown command'"]
    (whole,) = first["whole"]
    assert len(whole["trace_hash"]) == 32
    assert all(isinstance(command_from_json(row), LoggedCommand) for row in whole["commands"])
    assert len(whole["drawn"]) == 200

    # An exception is the last answer, and a machine that reads the date differs.
    assert raised["answers"][0][1:] == [["KeyError: 'nobody'", "raised", ""]], "the last answer"
    assert today["answers"] != another_day["answers"], "it has imported the date by name"


def test_an_import_error_in_the_other_process_is_reported():
    asked = job(broken.Right, [])
    asked.machine = Reference("nowhere_at_all", "", "Machine")
    with pytest.raises(ConfigError, match="No module named 'nowhere_at_all'"):
        run_processes(asked, [OtherProcess(1)])


def test_changes_that_cannot_be_serialized_are_refused():
    asked = job(broken.Right, [])
    asked.changes = {"settings": Random(1)}
    with pytest.raises(ConfigError, match="a value that other processes cannot get"):
        asked.text()


def test_the_cause_is_found_by_changing_one_thing_at_a_time():
    """``cause`` returns two processes with different outcomes that differ in hash seed or clock, or None."""

    def cause(outcome):
        return find_cause(lambda processes: [outcome(each) for each in processes], 2**32 - 1)

    base = OtherProcess(2**32 - 1)
    assert cause(lambda process: process.hash_seed % 2) == (base, OtherProcess(0))
    assert cause(lambda process: process.clock_offset_s) == (base, OtherProcess(2**32 - 1, OFFSET_S))
    assert cause(lambda process: 1) is None
    rng_for = iter(range(100))
    assert cause(lambda process: next(rng_for)) is None
    assert cause(lambda process: (process.hash_seed % 2, process.clock_offset_s)) == (base, OtherProcess(0))


def test_the_first_difference_is_that_of_answers_or_digests():
    """A row has the displayed text, the answer and the digest. The displayed text is not compared."""
    rows = [["shown", "a", "1"], ["shown", "b", "2"]]
    assert first_difference(rows, rows) is None
    assert first_difference(rows, [["otherwise", "a", "1"], ["shown", "b", "3"]]) == 1
    assert first_difference(rows, rows[:1]) == 1
