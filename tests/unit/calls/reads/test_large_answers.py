"""Large answers: in steps, without copies of large values, and once for equal reads."""

import asyncio
from itertools import repeat

from paxos_rsm.calls.reads.large_answers import FREE_STEPS, LargeAnswers, Recipient
from paxos_rsm.net.builtin.codes import StatusError
from paxos_rsm.store.codec import encode_large_result, encode_result
from paxos_rsm.store.key_ranges import ALL_FROM
from paxos_rsm.store.machine.access_commands import Permission, Right
from paxos_rsm.store.machine.large_range import LARGE_BYTES, is_large
from paxos_rsm.store.machine.types import DeleteRange, LeaseGrant, Put, Range, Txn
from paxos_rsm.v1 import kv_pb2 as pb
from tests.stage import simulated, until
from tests.unit.server.fakes import FakeCall, enable_auth

pytestmark = simulated

ALL = Range(b"\0", ALL_FROM)
VALUE = b"v" * (LARGE_BYTES + 1)


def fill(stage):
    """Stores 100 keys. k00, k40 and k80 have the large VALUE, and the others 10 kB."""
    stage.machine.execute(LeaseGrant(60, 7))
    for number in range(100):
        stage.machine.execute(
            Put(b"k%02d" % number, b"m" * 10_000 if number % 40 else VALUE, 7 * (number % 3 == 1))
        )


def read(stage, token=""):
    """Starts to read all keys, and returns the fake call."""
    call = FakeCall(metadata=[("token", token)] if token else [])
    stage.etcd.calls.query([(stage.machine.begin_read, ALL, call)])
    return call


async def test_every_kind_of_large_result_has_the_bytes_of_protobuf_and_the_stores_own_values(stage):
    fill(stage)
    machine = stage.machine
    for command in (
        ALL,
        Range(b"k40"),
        Put(b"k00", VALUE, prev_kv=True),
        Txn((), (Put(b"new"), Txn((), (Range(b"k01"), ALL)), Put(b"k00", b"", prev_kv=True))),
        DeleteRange(b"\0", ALL_FROM, prev_kv=True),
    ):
        result = machine.execute(command)
        assert is_large(result)
        parts = list(encode_large_result(result))
        assert b"".join(parts) == encode_result(result)
        assert any(part is VALUE for part in parts)
        assert all(part is VALUE or len(part) < 2 * LARGE_BYTES for part in parts)


async def test_equal_reads_share_their_parts_but_a_later_one_sees_the_write_before_it(stage):
    fill(stage)
    early = [read(stage) for _ in range(2)]
    stage.machine.execute(Put(b"later"))
    late = [read(stage) for _ in range(2)]
    counts = [pb.RangeResponse.FromString(await each.response).count for each in (*early, *late)]
    assert counts == [100, 100, 101, 101]
    for one, other in (early, late):
        assert all(a is b for a, b in zip(one.parts[1:], other.parts[1:], strict=True))


async def test_each_reader_needs_its_own_rights(stage):
    fill(stage)
    enable_auth(stage.machine, "ann", permission=Permission(Right.READ, b"k00", b""))
    root, ann = read(stage, "root"), read(stage, "ann")
    allowed, refused = await asyncio.gather(root.response, ann.response, return_exceptions=True)
    assert isinstance(allowed, bytes)
    assert isinstance(refused, StatusError)
    assert refused.details == "etcdserver: permission denied"


async def test_a_long_answer_pauses_without_memory_and_ends_when_its_client_has_left():
    steps, asked, call = repeat(b"", 100), [], FakeCall()
    call.response_memory.try_reserve = lambda _size_bytes, go_on: asked.append(go_on)
    large = LargeAnswers()
    large.encode(steps, Recipient(call, call.answer_in_parts, call.fail))
    await until(lambda: asked)
    call.is_over = True
    asked[0]()
    await until(lambda: not large._answers)
    assert len(list(steps)) == 100 - FREE_STEPS - 1
