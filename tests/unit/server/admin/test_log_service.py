"""``Admin.Log`` on running servers. tests/unit/cli/diagnose/test_log.py covers its pages."""

import asyncio

import pytest

from examples.inventory import Inventory
from paxos_rsm import Op
from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.paxos.types import Noop
from paxos_rsm.server.bootstrap.machine_loading import load_store
from paxos_rsm.slot_log.codec.frames import commands_frame
from tests.stage import joining, settle, simulated, staged

pytestmark = simulated


def summaries(page, kind="batch"):
    return [
        (each.op, each.subject) for entry in page.entries if entry.kind == kind for each in entry.commands
    ]


async def compact(stage):
    slot, _ = await stage.replica.admin.take_snapshot()
    stage.node.compact(slot)


async def test_membership_changes_name_the_member_even_after_a_compaction(stage):
    assert summaries(await stage.call("Admin/Log"), "config") == [("members", "n1")]
    await compact(stage)
    async with joining(stage, learner=True) as second:
        await stage.call(f"Cluster/MemberPromote ID: {second.config.member_id}")
        changes = summaries(await stage.call("Admin/Log"), "config")
    assert changes == [("add_member", "n2"), ("join_member", "n2"), ("promote_member", "n2")]


async def test_an_entry_that_was_learned_has_no_ballot(stage):
    stage.node.log.decide(stage.node.decided_through + 1, Noop())
    stage.node.log.advance()
    *_, voted, learned = (await stage.call("Admin/Log")).entries
    assert voted.ballot.round
    assert (learned.kind, learned.HasField("ballot")) == ("noop", False)


async def test_a_server_that_is_behind_does_not_leave_a_gap(stage):
    code, _ = await stage.refused("Admin/Log slot: 9 backward: true")
    assert code == StatusCode.UNAVAILABLE


async def test_a_compaction_in_the_middle_of_a_page_ends_it(stage, monkeypatch):
    first = stage.node.decided_through + 1
    for _ in range(2):
        stage.node.propose([commands_frame(1, 1, 1, [b""] * 300)])
        stage.loop.ask_turn()
        await settle()
    monkeypatch.setattr("paxos_rsm.calls.pace.Pace.step", lambda _: compact(stage))
    page = await stage.call(f"Admin/Log slot: {first}")
    assert ([entry.slot for entry in page.entries], page.next_slot, page.more) == ([first], first + 1, True)
    assert (await stage.refused(f"Admin/Log slot: {first + 1}"))[0] == StatusCode.OUT_OF_RANGE


@pytest.mark.slow
async def test_objects_show_their_methods_and_leases_their_expiry():
    async with staged(load_store({"shop": Inventory})) as stage, stage.client() as client:
        shop = client.object(Inventory, "shop")
        await shop.call(Inventory.add, "secret", 1)
        await client.txn().then(Op.put("k", "secret"), Op.call(shop, Inventory.add, "secret", 1)).commit()
        await stage.call("Lease/LeaseGrant ID: 255 TTL: 2")
        await asyncio.sleep(4)
        page, everything = await stage.call("Admin/Log"), await stage.call("Admin/Log all: true")
    assert b"secret" not in everything.SerializeToString()
    assert {("call", "shop.add"), ("lease_expire", "00000000000000ff")} <= set(summaries(page))
    assert ("notice", "") in set(summaries(everything)) - set(summaries(page))
    (txn,) = (each for entry in page.entries for each in entry.commands if each.op == "txn")
    assert [each.subject or each.key for each in txn.success] == [b"k", "shop.add"]
