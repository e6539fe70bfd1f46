"""Snapshots and digests contain the sessions, the user's state and the applied slot.

``log.submit(session, first_seq, *commands)`` applies one frame in a new slot and returns its outcome.
``opened(machine)`` returns a log and its first session.
"""

import gc
import json
import os
import subprocess
import sys
from pathlib import Path
from random import Random
from zlib import crc32

import pytest

from paxos_rsm.errors import InvariantViolation, MachineFailed
from paxos_rsm.machines import sessions
from paxos_rsm.machines.frames import Executed
from paxos_rsm.machines.session_snapshots import HEADER, MAGIC, MAGIC_1, RESULTS_AT_ONCE, RUNNING, SESSION
from paxos_rsm.machines.sessions import DIGEST_SLOTS, DIGESTS_MAX, SESSION_RESULTS_MAX
from paxos_rsm.machines.slices import Slices
from paxos_rsm.slot_log.codec.frames import commands_frame, expire_frame, register_frame
from tests.support.raised import raised
from tests.unit.machines.helpers import BatchDiary, Diary, Log, opened

ROOT = Path(__file__).parents[3]


def with_three_sessions(diary):
    """Returns a log with three sessions: one with kept and forgotten results, an ended one, and a new one."""
    log, session = opened(diary)
    ended = log.register()
    log.submit(session, 1, b"a", b"b", b"c")
    log.submit(session, 4, b"d", received_below=3)
    log.expire(ended, 0)
    log.register(timeout_ms=5)
    return log, session


def restored(kind, snapshot, **settings):
    """Returns a log with a new machine, which continues from a snapshot."""
    copy = Log(kind(), **settings)
    copy.sessions.restore(snapshot)
    return copy


# ---- snapshots -------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("kind", [Diary, BatchDiary])
def test_a_snapshot_has_sessions_state_and_slot_as_one(kind):
    log, session = with_three_sessions(kind())
    copy = restored(kind, log.sessions.snapshot())
    assert copy.sessions.applied_slot == log.sessions.applied_slot == 6
    assert copy.sessions.sessions() == log.sessions.sessions()
    assert copy.sessions.digest() == log.sessions.digest()
    assert copy.sessions.query(b"") == b"4 pages"

    # The copy continues like the original. Kept results stay the first ones, also next to new ones.
    for each in (log, copy):
        pages = {3: b"page 3", 4: b"page 4", 5: b"page 5"}
        assert each.encoded(each.submit(session, 3, b"c", b"d", b"e")) == pages
        kept = each.sessions.kept_results(session)
        assert each.sessions.encode_results(kept.results) == list(pages.values())
    assert copy.sessions.digest() == log.sessions.digest()
    assert b"".join(copy.sessions.snapshot()) == b"".join(log.sessions.snapshot())


def test_a_machine_whose_snapshot_is_a_generator_is_run_to_its_end_at_once():
    class Lazy(Diary):
        def snapshot(self):
            for page in self.pages:
                yield json.dumps(page).encode()

    log, session = with_three_sessions(Lazy())
    digest, view = log.sessions.digest(), log.sessions.snapshot()
    log.submit(session, 5, b"e")
    assert restored(Lazy, view).sessions.digest() == digest


def test_a_machine_gets_its_slices_as_it_gave_them_and_need_not_read_them_all():
    class Hasty(Diary):
        def snapshot(self):
            return [b"one", b"", b"three"]

        def restore(self, chunks):
            self.read = [chunk for _, chunk in zip(range(Hasty.count), chunks, strict=False)]

    stream = b"".join(with_three_sessions(Hasty())[0].sessions.snapshot())
    for size in (1, 7, len(stream)):
        for Hasty.count in (1, 3):
            copy = restored(Hasty, [stream[at : at + size] for at in range(0, len(stream), size)])
            assert copy.sessions._machine.read == [b"one", b"three"][: Hasty.count]
            assert copy.sessions.applied_slot == 6


def test_a_snapshot_never_takes_slots_back_and_is_of_a_cluster_with_the_same_limit():
    log, _ = with_three_sessions(Diary())
    old = list(log.sessions.snapshot())
    log.slot()
    with pytest.raises(InvariantViolation, match="slot 6 cannot replace the later state of slot 7"):
        log.sessions.restore(old)
    log.slot()  # nothing has changed
    with pytest.raises(MachineFailed, match="session_results_max is 65536, but that of this server is 5"):
        restored(Diary, old, session_results_max=5)


@pytest.mark.slow
def test_a_damaged_snapshot_is_refused_and_nothing_is_served_from_it():
    log, _ = with_three_sessions(Diary())
    stream = b"".join(log.sessions.snapshot())
    for at in range(len(stream)):
        damaged = stream[:at] + bytes([stream[at] ^ 0x10]) + stream[at + 1 :]
        for broken in (damaged, stream[:at]):
            copy = Log(Diary())
            with pytest.raises((MachineFailed, InvariantViolation)):
                copy.sessions.restore([broken])
            # Either the state has not changed, or the machine refuses queries.
            try:
                answer = copy.sessions.query(b"")
            except MachineFailed:
                answer = b"0 pages"
            assert (answer, copy.sessions.applied_slot) == (b"0 pages", 0)
    with pytest.raises(MachineFailed, match="only partly restored"):
        copy.slot()
    copy.sessions.restore([stream])
    assert copy.sessions.digest() == log.sessions.digest()


# number, next_seq, received_below, last active slot, timeout_ms, results
INTACT = (1 << 16, 3, 3, 1, 10_000, 0)


def snapshot_of(applied_slot, sessions):
    """Returns a snapshot of an empty machine with these sessions, valid or not, and the right checksum."""
    data = MAGIC + HEADER.pack(applied_slot, SESSION_RESULTS_MAX, len(sessions))
    data += RUNNING.pack(True, bytes(16), 0, 0)
    data += b"".join([SESSION.pack(*session) for session in sessions]) + b"\xff" * 4
    return [data + crc32(data).to_bytes(4, "big")]


def test_a_snapshot_with_impossible_sessions_is_refused():
    """Such a snapshot with the right checksum was once accepted, and a later snapshot failed (fuzzing)."""
    intact = restored(Diary, snapshot_of(5, [INTACT])).sessions
    assert (intact.applied_slot, intact.session_count) == (5, 1)
    for why, applied_slot, listed in (
        ("the same session twice", 5, [INTACT, INTACT]),
        ("registered after the snapshot", 5, [(6 << 16, *INTACT[1:])]),
        ("registered before the log began", 5, [(7, *INTACT[1:])]),
        ("active after the snapshot", 5, [(*INTACT[:3], 6, *INTACT[4:])]),
        ("no number for its next command", 5, [(INTACT[0], 2**64 - 1, 2**64 - 1, *INTACT[3:])]),
        ("no number for the next session", 1 << 63, []),
    ):
        log = Log(Diary())
        refusal = raised(MachineFailed, log.sessions.restore, snapshot_of(applied_slot, listed))
        assert "cannot be restored" in refusal, why
        log.slot()  # nothing has changed


# ---- the same on every server ----------------------------------------------------------------------------------


def test_a_digest_tells_states_apart():
    log = Log(Diary())
    digests = {log.sessions.digest()}
    session = 1 << 16
    for frames in (
        [register_frame(7, 100)],
        [commands_frame(session, 1, 1, [b"a"])],
        [commands_frame(session, 2, 2, [])],
        [],
        [expire_frame(session, 1)],
    ):
        log.slot(*frames)
        digests.add(log.sessions.digest())
    assert len(digests) == 6


def drawn_frame(rnd):
    """Returns a random frame that registers, expires or uses a session."""
    session = rnd.choice([65536, 65537, 131072])
    match rnd.randrange(4):
        case 0:
            return register_frame(rnd.randrange(10), 100)
        case 1:
            return expire_frame(session, rnd.randrange(5))
    commands = rnd.choices([b"a", b"b", b"c"], k=rnd.randrange(5))
    return commands_frame(session, rnd.choice((0, 1, 1, 1, 2, 3, 4, 5)), rnd.randrange(7), commands)


@pytest.mark.slow
def test_a_server_that_restored_answers_like_one_that_applied_everything():
    executed = 0
    for seed in range(100):
        rnd = Random(seed)
        old, new, plain = (Log(kind(), session_results_max=4) for kind in (BatchDiary, BatchDiary, Diary))
        for log in (old, new, plain):
            log.slot(register_frame(1, 100), register_frame(2, 100))
        slots, restored_after = rnd.randrange(9), rnd.randrange(9)
        for slot in range(slots):
            if slot == restored_after:
                new = restored(BatchDiary, old.sessions.snapshot(), session_results_max=4)
            frames = [drawn_frame(rnd) for _ in range(rnd.randrange(5))]
            answers = [
                [
                    (log.encoded(outcome), outcome.next_seq) if isinstance(outcome, Executed) else outcome
                    for outcome in log.slot(*frames)
                ]
                for log in (old, new, plain)
            ]
            assert answers[0] == answers[1] == answers[2], seed
            executed += sum(isinstance(each, tuple) and bool(each[0]) for each in answers[0])
        assert old.sessions.digest() == new.sessions.digest() == plain.sessions.digest(), seed
    assert executed > 50


SCRIPT = """
from paxos_rsm.slot_log.codec.frames import decode_frame, commands_frame, encode_frame, register_frame
from paxos_rsm.store.codec import KvCodec, encode_command
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.store.machine.types import Compact, DeleteRange, Put, Txn
from paxos_rsm.machines.sessions import SessionMachine

machine = SessionMachine(KeyValueMachine(KvCodec()), decode_frame)
machine.apply_slot(1, [register_frame(1, 1), register_frame(2, 2)])
commands = [Put(b"key %d" % (n * 7 % 50), b"value") for n in range(200)]
commands += [DeleteRange(b"key 1", b"key 3"), Compact(150), Txn((), (Put(b"a"), Put(b"b")))]
machine.apply_slot(2, [commands_frame(65536, 1, 1, map(encode_command, commands))])
machine.apply_slot(3, [commands_frame(65537, 1, 1, map(encode_command, commands[::-1]))])
print(machine.digest().hex())
"""


@pytest.mark.slow
def test_the_state_does_not_depend_on_the_seed_of_hashes():
    digests = {
        subprocess.run(
            [sys.executable, "-c", SCRIPT],
            env=os.environ | {"PYTHONHASHSEED": seed, "PYTHONPATH": str(ROOT)},
            capture_output=True,
            check=True,
            timeout=60,
        ).stdout
        for seed in ("0", "4711")
    }
    assert len(digests) == 1
    assert len(digests.pop().strip()) == 32


# ---- views of sessions that go on ------------------------------------------------------------------------------


@pytest.mark.parametrize("kind", [Diary, BatchDiary])
def test_views_show_their_moment_however_late_and_slowly_they_are_read(kind):
    log = Log(kind())
    registered = [log.register() for _ in range(3)]
    views = []
    seqs = dict.fromkeys(registered, 1)
    for turn in range(12):
        for session in registered[: 1 + turn % 3]:
            log.submit(session, seqs[session], b"x", received_below=max(1, seqs[session] - 2))
            seqs[session] += 1
        if turn % 2:
            views.append((log.sessions.snapshot(), b"".join(log.sessions.snapshot())))
        if turn == 6:
            last = registered.pop()
            log.expire(last, seqs[last] - 1)
            log.register()
    for view, expected in reversed(views):
        assert b"".join(view) == expected


def test_a_view_of_what_was_there_before_a_restore_is_not_touched_by_what_comes_after():
    old, session = with_three_sessions(BatchDiary())
    new, _ = with_three_sessions(BatchDiary())
    for _ in range(4):
        new.slot()
    expected, view = b"".join(old.sessions.snapshot()), old.sessions.snapshot()
    old.sessions.restore(new.sessions.snapshot())
    old.submit(session, 5, b"other")
    assert b"".join(view) == expected


@pytest.mark.slow
def test_a_view_is_released_when_it_is_read_closed_or_dropped():
    class Closing(Diary):
        closed = 0

        def snapshot(self):
            return Slices(iter([b"one", b"two"]), self.close)

        def close(self):
            self.closed += 1

    machine = Closing()
    log, session = with_three_sessions(machine)
    ended, closed, dropped = (log.sessions.snapshot() for _ in range(3))
    next(closed)
    next(dropped)
    assert len(list(ended)) == 2
    closed.close()
    assert list(closed) == []
    del dropped
    gc.collect()
    assert machine.closed >= 3
    log.submit(session, 5, b"e")
    assert not any(view.sessions for view in log.sessions._views)


def test_many_results_come_in_many_slices_with_pauses_between():
    log, session = opened(BatchDiary())
    log.submit(session, 1, *[b"x"] * (5 * RESULTS_AT_ONCE))
    slices = list(log.sessions.snapshot())
    assert slices.count(b"") == 5
    assert restored(BatchDiary, slices).sessions.digest() == log.sessions.digest()


# ---- the running digest ----------------------------------------------------------------------------------------


class Checked(BatchDiary):
    """A BatchDiary whose running digest covers the pages written since the last call."""

    asked = 0

    def running_digest(self):
        new, self.asked = self.pages[self.asked :], len(self.pages)
        return repr(new).encode()


def write(log, session, slots):
    """Submits one command in each of this number of slots."""
    last_seq = log.sessions.session(session).last_seq
    for seq in range(last_seq + 1, last_seq + 1 + slots):
        log.submit(session, seq, b"x", received_below=max(1, seq - 3))


@pytest.mark.parametrize("kind", [Diary, BatchDiary, Checked])
def test_equal_logs_have_equal_digests_and_others_differ_from_there_on(kind):
    one, same, other = Log(kind()), Log(kind()), Log(kind())
    for log in (one, same, other):
        session = log.register()
        write(log, session, 2 * DIGEST_SLOTS)
        if log is other:
            # The state changes without an entry in the log.
            other.sessions._machine.pages.append(("wrong", 0, 0))
        write(log, session, 2 * DIGEST_SLOTS)
    digests = dict(one.sessions.digests())
    assert list(digests) == [DIGEST_SLOTS * nth for nth in (1, 2, 3, 4)]
    assert same.sessions.digests() == one.sessions.digests()
    wrong = dict(other.sessions.digests())
    assert [slot for slot in digests if wrong[slot] != digests[slot]] == [3 * DIGEST_SLOTS, 4 * DIGEST_SLOTS]


def test_slots_without_any_command_are_linked_too_and_few_links_are_kept():
    log = Log(Diary(), digest_slots=1)
    for _ in range(DIGESTS_MAX + 3):
        log.slot()
    digests = log.sessions.digests()
    assert len(set(digests)) == len(digests) == DIGESTS_MAX
    assert digests[-1][0] == DIGESTS_MAX + 3


@pytest.mark.parametrize("kind", [Diary, BatchDiary])
def test_a_snapshot_takes_the_chain_along(kind):
    one, session = opened(kind(), digest_slots=8)
    write(one, session, 8 + 5)
    copy = restored(kind, one.sessions.snapshot(), digest_slots=8)
    assert copy.sessions.digests() == one.sessions.digests()[-1:]

    for log in (one, copy):
        log.slot()
        write(log, session, 8)
    assert copy.sessions.digests() == one.sessions.digests()[-2:]

    # The same without any command before the next digest.
    again = restored(kind, one.sessions.snapshot(), digest_slots=8)
    for log in (one, again):
        for _ in range(8):
            log.slot()
    assert again.sessions.digests()[-1] == one.sessions.digests()[-1]


def of_version_1(log):
    """Returns the log's snapshot in format 1, which has no digest chain."""
    data = b"".join(log.sessions.snapshot())
    running = len(MAGIC) + HEADER.size
    data = MAGIC_1 + data[len(MAGIC) : running] + data[running + RUNNING.size : -4]
    return [data + crc32(data).to_bytes(4, "big")]


def test_after_a_snapshot_of_format_1_digests_resume_with_the_next_chain(monkeypatch):
    monkeypatch.setattr(sessions, "CHAIN_SLOTS", 4 * DIGEST_SLOTS)
    one, session = opened(Diary())
    write(one, session, DIGEST_SLOTS + 5)
    copy = restored(Diary, of_version_1(one))
    assert copy.sessions.digest() == one.sessions.digest()

    for log in (one, copy):
        write(log, session, DIGEST_SLOTS)
    assert (copy.sessions.digests(), len(one.sessions.digests())) == ((), 2)

    for log in (one, copy):
        write(log, session, 4 * DIGEST_SLOTS)
    assert [slot // DIGEST_SLOTS for slot, _ in one.sessions.digests()] == [1, 2, 3, 5, 6]
    assert copy.sessions.digests() == one.sessions.digests()[-2:]


@pytest.mark.parametrize("answer", [lambda: 1 / 0, lambda: "a text"])
def test_a_machine_that_raises_when_it_is_asked_or_answers_no_bytes_is_broken(answer):
    class Broken(Diary):
        def running_digest(self):
            return answer()

    with pytest.raises(MachineFailed, match="in running_digest"):
        Log(Broken(), digest_slots=1).slot()
