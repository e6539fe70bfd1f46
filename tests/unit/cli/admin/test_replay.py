"""``paxos-rsm replay`` on constructed logs. tests/integration/manual/test_replay_runbook.py has real servers."""

import asyncio
import shutil
import time
from contextlib import closing
from dataclasses import replace
from errno import EPIPE
from pathlib import Path
from unittest.mock import Mock

import pytest

from paxos_rsm.machines.base import SimpleMachine
from paxos_rsm.machines.sessions import SessionMachine
from paxos_rsm.machines.user_code import determinism
from paxos_rsm.paxos.ready import WriteCompacted, WriteDecidedThrough
from paxos_rsm.paxos.types import Batch, join_frames
from paxos_rsm.server.bootstrap.machine_code import MachineCode
from paxos_rsm.slot_log.codec.frames import commands_frame, decode_frame, register_frame
from paxos_rsm.slot_log.datadir.backup_format import check_backup, read_slices
from paxos_rsm.slot_log.wal.files import RealFiles, open_read_only
from paxos_rsm.slot_log.wal.headers import RECORDS_START, segment_name
from tests.unit.cli.data_directories import damage, opened
from tests.unit.cli.helpers import run
from tests.unit.slot_log.datadir.helpers import accepted, backup_bytes, restored, snapshot_meta

DIR = Path("n1")
RAISED = {
    b"raise": ValueError,
    b"exit": SystemExit,
    b"cancel": asyncio.CancelledError,
    b"hang": KeyboardInterrupt,
}


class Text(SimpleMachine):
    def __init__(self):
        self.text = b""

    def apply(self, command, at):
        if command in RAISED:
            raise RAISED[command]("\x1b[2J")
        if command == b"lock":
            opened(DIR).close()
        self.text += command
        return self.text

    def query(self, request):
        return self.text

    def dump(self):
        return self.text

    def load(self, state):
        self.text = state


class BatchedText(Text):
    def apply_batch(self, commands, at):
        return [(at.index, len(commands))] * len(commands)

    def encode_result(self, result):
        return b"from %d, %d long" % result


class TextWithoutDigest(Text):
    def digest(self):
        raise ValueError("cannot hash")


def frame(first_seq, *commands):
    return commands_frame(1 << 16, first_seq, 1, commands)


SLOTS = {2: [frame(1, b"a")], 3: [frame(2, b"b", b"c")], 4: [frame(3, b"c", b"d")], 5: [frame(5, b"\n")]}
"""Slot 4 begins with a resent command."""


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def write(slots=SLOTS, *, decided=4, snapshots=(), compacted=0, cls=Text, **identity):
    """Writes the directory of a killed server. Slot 1 opens the session."""
    sessions = SessionMachine(cls(), decode_frame)
    with closing(opened(DIR)) as data:
        data.change_identity(**{"machine_kind": "raw", **identity})
        MachineCode(data, data.files, [cls()]).write(stopped=False)
        for slot, frames in {1: [register_frame(7, 60_000)], **slots}.items():
            data.log.append([replace(accepted(slot), entry=Batch(join_frames(frames)))])
            if slot <= max(snapshots, default=0):
                sessions.apply_slot(slot, frames)
            if slot in snapshots:
                writer = data.snapshots.begin(snapshot_meta(slot))
                writer.write(b"".join(sessions.snapshot()))
                writer.finish()
        data.log.append([WriteDecidedThrough(decided), *([WriteCompacted(compacted)] if compacted else [])])


def replay(line="", code=0, machine=f"{__name__}:Text", **more):
    result = run("replay", str(DIR), "--machine", machine, *line.split(), **more)
    assert result.exit_code == code, result.output
    assert not (code and list(Path().glob("b.db*"))), "a failure saves nothing"
    return result


def executed(line=""):
    return [each.split()[0] for each in replay(line).stdout.splitlines() if " > " in each]


def saved():
    """Returns the head and the state of the backup."""
    with closing(open_read_only("b.db")) as file:
        backup = check_backup(file, "b.db")
        return backup.head, b"".join(read_slices(file, backup))


def contents():
    return {path: (path.stat().st_mtime_ns, path.is_file() and path.read_bytes()) for path in DIR.rglob("*")}


def test_each_command_is_shown_once_up_to_the_first_hole_and_nothing_changes():
    write(SLOTS | {7: [frame(6, b"after the hole")]})
    before, result = contents(), replay()
    assert result.stdout.splitlines() == [
        *("2.0 > b'a'", "2.0 < b'a'", "3.0 > b'b'", "3.0 < b'ab'", "3.1 > b'c'", "3.1 < b'abc'"),
        *("4.1 > b'd'", "4.1 < b'abcd'", r"5.0 > b'\n'", r"5.0 < b'abcd\n'"),
    ]
    assert result.stderr.splitlines()[-2].endswith("after slot 0 through slot 5. The last decided slot is 4.")
    assert "Warning" not in result.stderr
    assert "outside" in replay("--save n1/identity", 128).stderr
    assert contents() == before


@pytest.mark.parametrize(("line", "slot", "state"), [("", 5, b"abcd\n"), ("--until 3", 3, b"abc")])
def test_the_last_line_has_the_digest_of_the_final_state(line, slot, state):
    write()
    expected = Text()
    expected.load(state)
    last = replay(line).stderr.splitlines()[-1]
    assert (f"slot {slot}" in last, last.split()[-1]) == (True, expected.digest().hex())


def test_a_digest_that_raises_is_a_warning_and_the_state_is_saved():
    write(cls=TextWithoutDigest)
    assert "cannot hash" in replay("--save b.db", machine=f"{__name__}:TextWithoutDigest").stderr
    assert saved()[1] == b"abcd\n"


def test_a_skip_omits_resent_copies_and_the_session_continues():
    write()
    result = replay("--skip 3.1 --skip 2.0 --save b.db")
    assert "3.1 skipped b'c'\n4.1 > b'd'" in result.stdout
    assert "act differently" in result.stderr
    assert saved()[1] == b"bd\n"


def test_a_batch_is_cut_only_at_a_skipped_command():
    write({2: [frame(1, b"a", b"b", b"c", b"d")]}, decided=2, cls=BatchedText)
    lines = replay("--skip 2.1", machine=f"{__name__}:BatchedText").stdout.splitlines()
    results = [each for each in lines if " < " in each]
    assert results == ["2.0 < b'from 0, 1 long'", "2.2 < b'from 2, 2 long'", "2.3 < b'from 2, 2 long'"]


def test_it_starts_at_the_oldest_state_and_a_backup_at_the_newest_possible():
    write(snapshots=(2, 4), compacted=1)
    assert executed() == ["3.0", "3.1", "4.1", "5.0"]
    for flags, positions, state in (
        ("", ["5.0"], b"abcd\n"),
        ("--until 4", [], b"abcd"),
        ("--until 3", ["3.0", "3.1"], b"abc"),
        ("--skip 4.1", ["3.0", "3.1", "5.0"], b"abc\n"),
    ):
        assert (executed(f"--save b.db {flags}"), saved()[1]) == (positions, state)


def test_a_backup_has_the_initial_state_and_the_lineage_and_warns_at_the_end():
    me = restored(RealFiles(), backup_bytes([b"first "], "old:Text"), DIR)
    write(ancestors=(99,))
    assert "acknowledged" not in replay("--until 3 --save b.db").stderr
    head, state = saved()
    assert (head.cluster_id, head.ancestors, head.applied_slot) == (1, (me.incarnation, 99), 3)
    assert state == b"first abc"
    assert "may lack acknowledged" in replay("--save b.db").stderr
    (DIR / "initial").unlink()
    Path("b.db").unlink()
    assert "missing or damaged" in replay(code=1).stderr


def test_a_directory_that_was_only_restored_has_nothing_to_replay():
    restored(RealFiles(), backup_bytes([b"first "], "old:Text"), DIR)
    assert "empty log" in replay(code=128).stderr


def test_positions_that_match_nothing_are_errors():
    write(snapshots=(2,), compacted=2)
    for flags in ("--until 1", "--until 6", "--skip 2.0", "--skip 6.0", "--skip 5.0 --until 4"):
        assert "out of reach" in replay(f"{flags} --save b.db", 3).stderr
    for position in ("3.2", "4.0"):
        assert f"no command ran at {position}" in replay(f"--skip {position} --save b.db", 3).stderr
    assert "such as 41.0" in replay("--skip 3", 128).stderr


@pytest.mark.slow
@pytest.mark.parametrize("command", RAISED)
def test_an_exception_shows_its_command_and_its_frame(command, monkeypatch):
    write(SLOTS | {6: [frame(6, command, b"e")]})
    debugged = []
    monkeypatch.setattr("pdb.post_mortem", debugged.append)
    result = replay("--save b.db --pdb", 5 if command == b"hang" else 1)
    assert result.stdout.endswith(f"6.0 > {command}\n")
    assert rf"{RAISED[command].__name__}: \x1b[2J" in result.stderr
    (last,) = debugged
    while last.tb_next:
        last = last.tb_next
    assert last.tb_frame.f_code is Text.apply.__code__
    replay("--skip 6.0 --save b.db")
    assert saved()[1] == b"abcd\ne"


def test_a_closed_pipe_is_reported_only_if_it_prevents_a_backup(monkeypatch):
    write()
    monkeypatch.setattr(
        "paxos_rsm.cli.admin.replay.print", Mock(side_effect=OSError(EPIPE, "")), raising=False
    )
    assert "no backup was saved" in replay("--save b.db", 1).stderr
    assert "Error" not in replay(code=1).stderr


def test_changed_code_only_warns(monkeypatch):
    write()
    monkeypatch.setattr(Text, "apply", lambda self, command, at: b"fixed")
    result = replay()
    assert "Warning: the code may have changed" in result.stderr
    assert result.stdout.endswith("5.0 < b'fixed'\n")


def test_another_class_and_an_object_are_refused():
    write()
    assert "names BatchedText" in replay(code=128, machine=f"{__name__}:BatchedText").stderr
    assert "must name a raw" in replay(code=128, machine="paxos_rsm.recipes:Counter").stderr


@pytest.mark.parametrize("kind", ["store", "object", ""])
def test_the_directory_of_another_kind_is_refused(kind):
    write(machine_kind=kind)
    if not kind:  # an early release
        replay()
        (DIR / "machine").unlink()
    assert "no log of a raw state machine" in replay(code=128).stderr


def test_a_directory_in_use_is_refused_and_commands_run_without_the_lock():
    write({2: [frame(1, b"lock")]}, decided=2)
    with closing(opened(DIR)):
        assert "in use" in replay(code=3).stderr
    assert executed() == ["2.0"]


def test_a_damaged_snapshot_shortens_the_reach():
    write(snapshots=(2, 4), compacted=2)
    older, newer = sorted((DIR / "snapshots").iterdir())
    damage(older, older.read_bytes().rindex(b"\x01a") + 1)
    result = replay()
    assert older.name in result.stderr
    assert "after slot 4 through slot 5" in result.stderr
    damage(newer, 0)
    assert "missing or damaged" in replay(code=1).stderr


def test_a_damaged_directory_gets_a_clear_error():
    assert "no file `identity`" in replay(code=3).stderr
    write()
    for harm, words in (
        (lambda: damage(DIR / "log" / segment_name(1), RECORDS_START + 20), "the log is damaged"),
        (lambda: shutil.rmtree(DIR / "log"), "the log is missing"),
        (lambda: damage(DIR / "identity", 30), "identity is damaged"),
    ):
        harm()
        message = replay(code=1).stderr
        assert words in message
        assert message.endswith("use another member's\n")
        assert "member replace" not in message


class TimedText(Text):
    def apply(self, command, at):
        for _ in range(100):
            len(command)
        return b"%d" % (time.time() if at.slot > 3 else 0)


def test_a_suspect_line_is_named_once_however_late_it_runs(monkeypatch):
    monkeypatch.setattr(determinism, "EVENTS_MAX", 300)
    write(cls=TimedText)
    line = TimedText.apply.__code__.co_firstlineno + 3
    said = replay(machine=f"{__name__}:TimedText").stderr
    assert said.count(f"test_replay.py:{line}: replicated code reads the clock") == 1
