"""Checkpoints of lease ages on their way through the log, and what clients see of them."""

import asyncio

import pytest

from paxos_rsm.machines.frames import Frame
from paxos_rsm.machines.sessions import FRAME_INDEX_BITS, SessionMachine
from paxos_rsm.recipes import Counter
from paxos_rsm.server.etcd import store_leases
from paxos_rsm.slot_log.codec.frames import decode_frame, encode_frame, register_frame
from paxos_rsm.slot_log.replica.timing.lease_ages import PAIR, AgeRules
from paxos_rsm.testing.local.in_process import maker
from tests.stage import simulated, staged_cluster

pytestmark = simulated

CHECKPOINT = PAIR.pack(9, 1_000_000)


def after(frame):
    sessions = SessionMachine(maker(None, {})(), decode_frame, digest_slots=1)
    sessions.apply_slot(1, [register_frame(1, 1_000), encode_frame(frame)])
    return sessions


@pytest.mark.slow
@pytest.mark.parametrize("objects", [{}, {"visits": Counter}])
async def test_any_server_reports_the_real_remainder_under_a_new_leader(objects, monkeypatch):
    monkeypatch.setattr(store_leases, "AGE_RULES", AgeRules(checkpoint_ms=500))
    async with staged_cluster(make_machine=maker(None, objects)) as stages:
        await stages[0].call("Lease/LeaseGrant TTL: 299 ID: 7")
        await stages[0].call("Lease/LeaseGrant TTL: 300 ID: 8")
        await asyncio.sleep(10)
        await stages[1].set_leader(True)
        for stage in stages:
            assert (await stage.call("Lease/LeaseTimeToLive ID: 7")).TTL >= 298
            assert 289 <= (await stage.call("Lease/LeaseTimeToLive ID: 8")).TTL <= 291


async def test_a_checkpoint_is_not_part_of_the_state():
    new, old = after(Frame(checkpoint=CHECKPOINT)), after(Frame())
    assert new.checkpoint == CHECKPOINT
    assert (new.digests(), list(new.snapshot())) == (old.digests(), list(old.snapshot()))


@pytest.mark.parametrize("session", [1 << FRAME_INDEX_BITS, 5], ids=["open", "expired"])
async def test_a_checkpoint_that_an_older_server_took_from_a_client_is_ignored(session):
    assert after(Frame(session, 1, checkpoint=CHECKPOINT)).checkpoint == b""
