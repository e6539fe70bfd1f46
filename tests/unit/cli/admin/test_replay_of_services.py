"""``paxos-rsm replay`` executes each call of a service once, whatever a skip or a fix does to an exception."""

from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from paxos_rsm.machines.base import CLOCK, Timeout
from paxos_rsm.paxos.ready import WriteDecidedThrough
from paxos_rsm.paxos.types import Batch, join_frames
from paxos_rsm.server.bootstrap.machine_code import MachineCode
from paxos_rsm.slot_log.codec.frames import commands_frame, register_frame, timeouts_frame
from tests.support.vault import START_MS, Vault, call_of
from tests.unit.cli.data_directories import opened
from tests.unit.cli.helpers import run
from tests.unit.slot_log.datadir.helpers import accepted

NOTE, RUIN, COUNT = (call_of("Do", text) for text in ("note", "ruin", "note last"))


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def write(*slots):
    """Writes a log whose commands begin in slot 2. A last one, whose result counts the notes, follows them."""
    machine = Vault()
    notice = timeouts_frame([Timeout(CLOCK, START_MS), *machine.announcements(machine.versions, None)])
    entries, seq = [[notice, register_frame(7, 60_000)]], 1
    for commands in (*slots, [COUNT]):
        entries.append([commands_frame(1 << 16 | 1, seq, 1, commands)])
        seq += len(commands)
    with closing(opened(Path("n1"))) as data:
        data.change_identity(machine_kind="service")
        MachineCode(data, data.files, [machine]).write(stopped=False)
        for slot, frames in enumerate(entries, 1):
            data.log.append([replace(accepted(slot), entry=Batch(join_frames(frames)))])
        data.log.append([WriteDecidedThrough(len(entries))])


def replay(line=""):
    return run("replay", "n1", "--machine", f"{Vault.__module__}:Vault", *line.split())


def notes_after(line=""):
    result = replay(line)
    assert result.exit_code == 0, result.output
    return int(result.stdout.splitlines()[-1].split('"')[-2]) - 1


def test_skipping_a_failed_command_does_not_run_the_one_that_was_repeated_because_of_it():
    write([RUIN, NOTE], [NOTE])
    assert notes_after() == notes_after("--skip 2.0") == 1


def test_skipping_a_command_that_succeeded_keeps_the_equal_ones_after_it():
    write([NOTE, NOTE], [NOTE])
    assert notes_after("--skip 2.0") == 2


def test_an_exception_that_a_skip_causes_loses_no_other_command():
    write([call_of("Do", "open eve")], [call_of("Do", "move ann eve"), NOTE])
    assert notes_after() == notes_after("--skip 2.0") == 1


def test_a_fatal_command_can_be_skipped_in_a_shared_slot(monkeypatch):
    monkeypatch.setattr(Vault, "fatal_errors", (KeyError,))
    write([NOTE, RUIN, NOTE])
    assert notes_after("--skip 2.1") == 2


def test_skipping_a_call_with_a_key_skips_its_later_attempts():
    keyed = call_of("Do", "note", key="k")
    write([keyed], [keyed], [call_of("Do", "note", key="other")])
    assert notes_after("--skip 2.0") == 1


def test_changed_code_saves_no_state_in_which_a_call_may_have_run_twice(monkeypatch):
    write([RUIN, NOTE], [NOTE])
    monkeypatch.setattr(Vault, "ruin", lambda self, context: None)
    refused = replay("--save b.db")
    assert refused.exit_code
    assert "--skip 2.1" in refused.stderr
    assert not Path("b.db").exists()
    assert notes_after("--skip 2.1 --save b.db") == 1


def test_unchanged_code_saves_a_state_with_equal_commands():
    write([NOTE, NOTE], [NOTE])
    assert notes_after("--save b.db") == 3
