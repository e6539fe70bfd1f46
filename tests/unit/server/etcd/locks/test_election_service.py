"""The answers of the Election service."""

from paxos_rsm.net.builtin.codes import StatusCode as Code
from paxos_rsm.v1.election_pb2 import LeaderKey
from tests.calls import refused
from tests.stage import simulated
from tests.unit.store.locking.contenders import (
    begin,
    campaign,
    expire,
    proclaim,
    resign,
)

pytestmark = simulated

NOT_LEADER = (Code.UNKNOWN, "election: not leader")


async def leader(stage):
    """Returns the key-value pair of the leader of election ``e``."""
    return (await stage.call("Election/Leader name: 'e'")).kv


async def test_the_first_to_campaign_is_elected_and_resigns(stage):
    first = await campaign(stage, 0xAB, "one")
    assert first == LeaderKey(name=b"e", key=b"e/ab", rev=stage.machine.revision, lease=0xAB)
    kv = await leader(stage)
    assert (kv.key, kv.value, kv.lease) == (b"e/ab", b"one", 0xAB)
    for _ in range(2):  # resigning again is no error and changes nothing
        assert (await resign(stage, first)).header.revision == first.rev + 1
    assert await refused(leader(stage)) == (Code.UNKNOWN, "election: no leader")


async def test_a_candidate_whose_lease_ends_is_out_and_the_next_gets_its_create_revision(stage):
    _, second, third = [await begin(campaign(stage, lease, "")) for lease in (1, 2, 3)]
    await expire(stage, 2)
    assert await refused(second) == (Code.UNKNOWN, "election: session is expired")
    await expire(stage, 1)
    assert (await third).rev == (await leader(stage)).create_revision


async def test_only_the_key_that_was_elected_proclaims_and_resigns(stage):
    first = await campaign(stage, 1, "one")
    said = await proclaim(stage, first, "more")
    kv = await leader(stage)
    assert (kv.value, kv.lease, kv.mod_revision) == (b"more", 1, said.header.revision)
    await proclaim(stage, LeaderKey(key=b"e/1", rev=first.rev), "still held by its lease")

    # A key with another create revision can neither proclaim nor resign.
    for revision in (0, first.rev - 1):
        older = LeaderKey(key=b"e/1", rev=revision, lease=1)
        assert await refused(proclaim(stage, older, "no")) == NOT_LEADER
        await resign(stage, older)
    assert (await leader(stage)).lease == 1

    # Neither can a leader that has resigned proclaim.
    await resign(stage, first)
    assert await refused(proclaim(stage, first, "no")) == NOT_LEADER
    for method in ("Election/Proclaim", "Election/Resign"):
        assert await stage.refused(method) == (Code.UNKNOWN, '"leader" field must be provided')


async def test_a_lease_that_campaigns_again_keeps_its_position_and_updates_its_value(stage):
    first = await campaign(stage, 1, "one")
    for _ in range(2):
        assert await campaign(stage, 1, "two") == first
    kv = await leader(stage)
    assert (kv.value, kv.version, kv.lease, kv.create_revision) == (b"two", 3, 1, first.rev)
