"""Sessions with access control: to whom they belong, and for whom their commands are executed.

``log.submit(session, first_seq, *commands)`` applies one frame in a new slot and returns its outcome.
``opened(machine)`` returns a log and its first session.
"""

import pytest

from paxos_rsm.errors import MachineFailed
from paxos_rsm.machines.base import Caller
from paxos_rsm.machines.frames import Executed, Expired, Frame
from paxos_rsm.machines.session_snapshots import MAGIC, MAGIC_3
from paxos_rsm.slot_log.codec.frames import caller_field, commands_frame, decode_frame
from tests.unit.machines.helpers import BatchDiary, GuardedDiary, Log, opened

ANN, BOB, NOBODY = Caller("ann", 3), Caller("bob", 3), Caller("", 0)
RELAYED = Caller("ann", 3, is_relayed=True)


def test_a_session_belongs_to_the_user_who_registered_it():
    log = Log(diary := GuardedDiary())
    session = log.register(caller=ANN)
    assert isinstance(log.submit(session, 1, b"x", caller=ANN), Executed)

    for caller in (BOB, NOBODY, RELAYED, None):
        assert log.submit(session, 1, b"x", caller=caller) == Expired(session, 1)
        assert log.submit(session, 2, b"y", caller=caller) == Expired(session, 2)
    assert isinstance(log.submit(session, 2, b"y", caller=Caller("ann", 9)), Executed)
    assert diary.commands == ["ann: x", "ann: y"]
    # Servers ask and keep it alive without a user.
    assert log.submit(session, 3) == Executed(session, 3, (), 3, 1)

    log.expire(session, 2)
    assert log.sessions.session(session) is None
    assert b"".join(log.sessions.snapshot()).startswith(MAGIC)


def test_in_a_session_of_the_server_only_the_server_speaks_for_users():
    log, session = opened(diary := GuardedDiary())
    for seq, caller in enumerate((None, RELAYED, RELAYED._replace(user="bob")), 1):
        assert isinstance(log.submit(session, seq, b"x", caller=caller), Executed)
    for caller in (ANN, NOBODY):
        assert log.submit(session, 1, b"x", caller=caller) == Expired(session, 1)
    assert diary.commands == ["x", "ann: x", "bob: x"]


def test_a_machine_without_access_control_gets_no_caller():
    log = Log(diary := BatchDiary())
    log.submit(log.register(caller=ANN), 1, b"x", caller=ANN)
    assert diary.commands == ["x"]


def test_a_snapshot_knows_the_users_if_there_are_any():
    log, _ = opened(GuardedDiary())
    assert b"".join(log.sessions.snapshot()).startswith(MAGIC)
    session, unidentified = log.register(caller=ANN), log.register(caller=NOBODY)
    data = b"".join(log.sessions.snapshot())
    assert data.startswith(MAGIC_3)

    copy = Log(GuardedDiary())
    copy.sessions.restore([data])
    assert copy.sessions.digest() == log.sessions.digest()
    assert isinstance(copy.submit(session, 1, b"x", caller=BOB), Expired)
    assert isinstance(copy.submit(unidentified, 1, b"x"), Expired)
    assert isinstance(copy.submit(session, 1, b"x", caller=ANN), Executed)
    with pytest.raises(MachineFailed):
        Log(GuardedDiary()).sessions.restore([data.replace(b"ann", b"\xffnn")])


def test_a_server_adds_the_caller_to_the_clients_own_bytes():
    plain = commands_frame(5, 2, 1, [b"x"])
    assert plain + caller_field(ANN) == commands_frame(5, 2, 1, [b"x"], ANN)
    for caller in (RELAYED, NOBODY):
        assert decode_frame(plain + caller_field(caller)) == Frame(5, 2, 1, [b"x"], caller=caller)
