"""What the summaries of log entries reveal, and what they withhold."""

import asyncio
from dataclasses import replace
from random import Random

import pytest

from examples.counter import Counter
from examples.inventory import Inventory
from paxos_rsm.paxos.membership import Configuration, Member
from paxos_rsm.paxos.quorum import QuorumSizes
from paxos_rsm.paxos.types import Batch, join_frames
from paxos_rsm.server.admin.log_summaries import STEP_COMMANDS, BatchSummarizer, member_changes
from paxos_rsm.server.bootstrap.machine_loading import as_machine, load_store
from paxos_rsm.server.kinds import hosting_of
from paxos_rsm.slot_log.codec.frames import commands_frame
from paxos_rsm.v1 import session_pb2
from paxos_rsm.v1.kv_pb2 import KvCommand

PUBLIC_FIELDS = {"key", "range_end", "name", "user", "role"}
PUT = KvCommand(put={"key": b"k", "value": b"v"}).SerializeToString()


def summarize(machine, *commands, frames=(), with_routine=False):
    batch = Batch(join_frames([commands_frame(1, 1, 1, commands), *frames]))
    return BatchSummarizer(hosting_of(machine)).summarize(1, batch, with_routine=with_routine)


def filled(field, depth=6):
    """Returns a value for a field, with a secret in each text that is not a key or a name."""
    if message := field.message_type:
        fields = message.fields if depth else ()
        parts = [{each.name: filled(each, depth - 1)} for each in fields]
        return parts if field.is_repeated else {name: value for part in parts for name, value in part.items()}
    text = "public" if field.name in PUBLIC_FIELDS else "secret"
    return {field.TYPE_STRING: text, field.TYPE_BYTES: text.encode()}.get(field.type)


async def test_no_command_of_the_store_reveals_a_value_a_password_or_a_token():
    commands = [
        KvCommand(**{each.name: filled(each)}).SerializeToString() for each in KvCommand.DESCRIPTOR.fields
    ]
    assert sum(b"secret" in each for each in commands) >= 5
    summaries = await summarize(load_store({}), *commands, with_routine=True)
    assert len({each.op for each in summaries}) == len(commands)
    assert "public" in str(summaries)
    assert "secret" not in str(summaries)


async def test_only_the_kind_of_machine_decides_how_a_command_is_read():
    commands = PUT, b"add\0secret", b"\0shop\0add\0secret"
    raw = await summarize(Counter(), *commands)
    assert [(each.op, each.key, each.subject, each.size_bytes) for each in raw] == [
        ("command", b"", "", len(each)) for each in commands
    ]
    assert [each.subject for each in await summarize(as_machine(Inventory()), *commands)] == ["", "add", ""]


async def test_routine_entries_are_hidden():
    frames = b"", commands_frame(1, 1, 1, [KvCommand(lease_keep_alive={"ID": 1}).SerializeToString()])
    frames += (session_pb2.Frame(checkpoint=bytes(16)).SerializeToString(),)
    assert await summarize(load_store({}), frames=frames) == []
    everything = await summarize(load_store({}), frames=frames, with_routine=True)
    assert [each.op for each in everything] == [
        "keep_alive",
        "padding",
        "lease_keep_alive",
        "lease_checkpoint",
    ]


async def test_any_bytes_have_a_summary():
    random = Random(1)
    noise = [
        start + random.randbytes(random.randrange(8))
        for start in (b"", b"\0", b"\0\0\x92", b"\x22\x02") * 300
    ]
    machine = load_store({"shop": Inventory})
    frames = [*noise, commands_frame(1, 2**64 - 1, 1, [PUT, PUT])]
    assert len(await summarize(machine, *noise, frames=frames, with_routine=True)) >= 2 * len(noise) + 2


@pytest.mark.parametrize("in_one_txn", [False, True])
async def test_other_tasks_run_while_a_large_batch_is_summarized(in_one_txn):
    count = 10 * STEP_COMMANDS
    txn = KvCommand(txn={"success": [{"request_put": {"key": b"k"}}] * count}).SerializeToString()
    task, turns = asyncio.create_task(summarize(load_store({}), *([txn] if in_one_txn else [PUT] * count))), 0
    while not task.done():
        turns += 1
        await asyncio.sleep(0)
    assert task.result()
    assert turns >= 10


def test_changes_of_members():
    def configuration(*members):
        return Configuration(1, members, QuorumSizes.unanimous(len(members)))

    one, two = Member(1, 1, "n1", "http://a"), Member(2, 2, "n2", "http://b")
    for others, expected in (
        ([], ("remove_member", "n2")),
        ([replace(two, peer_url="http://c")], ("update_member", "n2")),
        ([replace(two, incarnation=0, learner=True)], ("replace_member", "n2")),
        ([two, Member(0, 3, "", "http://c", learner=True)], ("add_member", "http://c")),
    ):
        after = configuration(one, *others)
        (change,) = member_changes(configuration(one, two), after, after)
        assert (change.op, change.subject) == expected
