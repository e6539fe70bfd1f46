"""The server's own sessions: their commands are joined by turn, limited, and neither repeated nor lost without an
error.

``stage`` is a running server in simulated time. ``stage.hold()`` delays decisions and read confirmations until
``stage.release()``.
"""

import asyncio
from dataclasses import replace
from unittest.mock import Mock

import pytest

from examples.counter import Counter
from paxos_rsm.calls.sessions.own_sessions import SESSION_COUNT, OwnSessions
from paxos_rsm.errors import ResourceExhausted, Unavailable, UnknownOutcome
from paxos_rsm.machines.base import Caller
from paxos_rsm.machines.frames import Frame
from paxos_rsm.slot_log.codec.frames import decode_frame, expire_frame
from paxos_rsm.slot_log.replica.frames import local_sessions
from tests.stage import REQUEST_BYTES_MAX, settle, simulated, staged, until

pytestmark = [simulated, pytest.mark.slow]


ONE = b"1"
"""A command that adds 1 to the counter, and returns the total."""


@pytest.fixture
async def stage():
    """A server without the key-value store, which has only the sessions that the test makes."""
    async with staged(Counter()) as each:
        yield each


async def started(stage, session_count=3, **tuning):
    """Returns the server's own sessions, once they are registered."""
    own = OwnSessions(stage.replica, replace(stage.config.tuning, **tuning), session_count=session_count)
    await settle()
    return own


def table(stage):
    """Returns the replicated session table."""
    return stage.loop.replica.machine


def local(stage):
    """Returns the sessions that are attached to this server."""
    return stage.loop.replica.local


def sent_frames(stage):
    """Returns a list that gets every frame with commands that the server sends from now on."""
    frames, send = [], local(stage).send

    def record(session, pending):
        if isinstance(frame := decode_frame(pending.frame), Frame) and frame.commands:
            frames.append(frame)
        send(session, pending)

    local(stage).send = record
    return frames


async def expire(stage, session):
    """Lets a session expire, even while the log is held."""
    type(stage.node).propose(stage.node, [expire_frame(session.session, session.last_seq)])
    stage.loop.ask_turn()
    await settle()


async def settled(*futures):
    """Waits for the futures, and returns their results or exceptions."""
    return await asyncio.gather(*futures, return_exceptions=True)


async def test_sessions_are_registered_once_a_leader_is_known(stage):
    await stage.set_leader(False)
    own = OwnSessions(stage.replica, stage.config.tuning)
    waiting = own.submit(ONE)
    await settle()
    assert not local(stage)

    await stage.set_leader(True)
    assert await waiting == b"1"
    assert table(stage).session_count == SESSION_COUNT

    await stage.set_leader(False)
    await stage.set_leader(True)
    assert len(local(stage)) == SESSION_COUNT, "later elections register no more sessions"


async def test_the_commands_of_one_turn_are_one_frame_and_turns_are_spread(stage):
    own, frames = await started(stage), sent_frames(stage)
    stage.hold()
    for _ in range(3):
        for _ in range(5):
            own.submit(ONE)
        await asyncio.sleep(0)
    assert [len(frame.commands) for frame in frames] == [5, 5, 5]
    assert len({frame.session for frame in frames}) == 3


async def test_each_caller_gets_the_result_of_its_own_command(stage):
    own = await started(stage)
    futures = [own.submit(ONE) for _ in range(200)]
    assert await settled(*futures) == [b"%d" % total for total in range(1, 201)]
    assert own.in_flight == 0


async def test_frames_stay_below_the_limit_and_one_command_always_goes(stage):
    own, frames = await started(stage), sent_frames(stage)
    await asyncio.gather(
        *[own.submit(bytes(10_000)) for _ in range(20)]
    )  # the replica refuses a larger frame
    assert len(frames) == 4
    await own.submit(bytes(stage.config.tuning.frame_bytes_max - 64))


async def test_received_results_are_acknowledged_so_that_the_table_stays_small(stage):
    own = await started(stage, session_count=1)
    for _ in range(10):
        await own.submit(ONE)
    (session,) = table(stage).sessions()
    kept = table(stage).kept_results(session.session)
    assert (kept.next_seq, len(kept.results)) == (11, 1)


async def test_too_many_in_flight_are_refused_before_anything_is_sent(stage):
    own = await started(stage, unary_in_flight_max=4)
    stage.hold()
    futures = [own.submit(ONE) for _ in range(4)]
    with pytest.raises(ResourceExhausted, match="4 unary requests"):
        own.submit(ONE)
    stage.release()
    await settled(*futures)
    assert await own.submit(ONE) == b"5"


async def test_a_frame_that_is_refused_leaves_no_gap(stage, monkeypatch):
    own, frames = await started(stage, session_count=1), sent_frames(stage)
    with monkeypatch.context() as patched:
        patched.setattr(local_sessions.Attachment, "submit", Mock(side_effect=ResourceExhausted("full")))
        refused = await settled(*[own.submit(ONE) for _ in range(3)])
    assert all(isinstance(each, ResourceExhausted) for each in refused)
    assert await own.submit(ONE) == b"1"
    assert [frame.first_seq for frame in frames] == [1]
    assert own.in_flight == 0


async def test_cancelling_withdraws_a_command_only_if_it_was_not_sent_yet(stage):
    own = await started(stage, session_count=1)
    stage.hold()
    left = own.submit(ONE)
    await asyncio.sleep(0)
    left.cancel()
    stays = own.submit(ONE)
    stage.release()
    assert await stays == b"2"

    own.submit(ONE).cancel()
    assert await own.submit(ONE) == b"3"
    assert own.in_flight == 0


async def test_an_expired_session_is_replaced_and_its_callers_get_an_unknown_outcome(stage):
    own = await started(stage, session_count=1)
    (old,) = table(stage).sessions()
    stage.hold()
    in_flight = own.submit(ONE)
    await asyncio.sleep(0)
    await expire(stage, old)
    stage.release()
    with pytest.raises(UnknownOutcome, match="has ended"):
        await in_flight
    # New callers wait for the new session.
    assert await own.submit(ONE) == b"1"

    (new,) = table(stage).sessions()
    assert new.session != old.session
    assert own.in_flight == 0


async def test_an_idle_session_that_expires_is_replaced_too(stage):
    await started(stage, session_count=2)
    old = table(stage).sessions()[0]
    await expire(stage, old)
    await until(lambda: table(stage).session_count == 2)
    assert table(stage).session(old.session) is None


async def test_a_stopping_server_replaces_no_session_but_still_answers(stage, monkeypatch):
    own = await started(stage, session_count=1)
    (old,) = table(stage).sessions()
    stage.hold()
    in_flight = own.submit(ONE)
    await asyncio.sleep(0)

    def refuse(sink):
        raise Unavailable("this server is stopping")

    monkeypatch.setattr(stage.replica, "attach", refuse)
    await expire(stage, old)
    stage.release()
    with pytest.raises(UnknownOutcome, match="has ended"):
        await in_flight
    assert not local(stage)


async def test_draining_waits_for_what_is_in_flight_and_refuses_new_commands(stage):
    own = await started(stage)
    stage.hold()
    in_flight = own.submit(ONE)
    draining = asyncio.create_task(own.drain(30))
    await asyncio.sleep(0)
    with pytest.raises(Unavailable, match="stopping"):
        own.submit(ONE)
    assert not draining.done()

    stage.release()
    await draining
    assert in_flight.done()

    own.close()
    assert not local(stage)


async def test_closing_fails_sent_commands_as_unknown_and_unsent_ones_as_unavailable(stage):
    own = await started(stage)
    stage.hold()
    sent = own.submit(ONE)
    await own.drain(0.01)
    own.close()
    assert isinstance(sent.exception(), UnknownOutcome)
    assert own.in_flight == 0

    await stage.set_leader(False)
    own = OwnSessions(stage.replica, stage.config.tuning)
    never_sent = own.submit(ONE)
    own.close()
    assert isinstance(never_sent.exception(), Unavailable)
    assert own.in_flight == 0


async def test_a_frame_has_the_commands_of_one_user(stage):
    own, frames = await started(stage), sent_frames(stage)
    ann, bob = (Caller(name, 1, is_relayed=True) for name in ("ann", "bob"))
    callers = [ann, bob, None, ann, bob]
    commands = [b"%d" % number for number in range(5)]
    await asyncio.gather(*map(own.submit, commands, callers))
    sent = {frame.caller: list(frame.commands) for frame in frames}
    assert sent == {ann: [commands[0], commands[3]], bob: [commands[1], commands[4]], None: [commands[2]]}
    own.close()


async def test_small_commands_do_not_follow_large_ones_that_wait_for_capacity(stage, monkeypatch):
    monkeypatch.setattr(local_sessions, "SMALL_FRAME_BYTES", 1024)
    own = await started(stage)
    # Two large frames may be on their way through the log.
    local(stage).settings = replace(
        local(stage).settings, pending_bytes_max=32 * stage.config.tuning.frame_bytes_max
    )
    stage.hold()
    large = [own.submit(bytes(REQUEST_BYTES_MAX)) for _ in range(8)]
    await asyncio.sleep(0)
    small = own.submit(ONE)
    await asyncio.sleep(0)
    holding = [session.handle.postponed for session in own._sessions if session.handle.postponed]
    assert holding == [6], "in one session"

    stage.release()
    done, _ = await asyncio.wait([*large, small], return_when=asyncio.FIRST_COMPLETED)
    assert small in done
    await settled(*large)
