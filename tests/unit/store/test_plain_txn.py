"""The fast path of plain transactions, compared with the general path."""

from contextlib import contextmanager
from itertools import product
from random import Random
from unittest.mock import Mock

import pytest

from paxos_rsm.machines.base import Caller, Position
from paxos_rsm.store import codec
from paxos_rsm.store.locking import queue_entries
from paxos_rsm.store.machine import access_commands as access
from paxos_rsm.store.machine import types as t
from paxos_rsm.store.machine.access import PERMISSION_DENIED, ROOT
from paxos_rsm.store.machine.machine import NOBODY, KeyValueMachine
from paxos_rsm.store.machine.reserve import COMPACTOR_KEY
from paxos_rsm.store.machine.types import CompareTarget, DeleteRange, KvCompare, Put, Range, Txn
from paxos_rsm.store.machine.validation import LOCK_OPS, TXN_OPS_MAX, check
from paxos_rsm.util.varint import length_delimited, tag, varint
from paxos_rsm.v1 import kv_pb2 as pb
from tests.campaigns.fuzz.mutate import mutated
from tests.stage import simulated
from tests.support.forms import short_or_long

TXN = pb.KvCommand.TXN_FIELD_NUMBER
AT = Position(9, 0)
SERVER = Caller("", 1, is_relayed=True)
LEASE = 0x694D8F0C1A2B3C04


def request_of(txn):
    return pb.KvCommand.FromString(codec.encode_command(txn)).txn


def enable_access_control(machine):
    """Enables access control. The user ``ann`` may read and write the keys below ``m``."""
    for command in (
        access.AddUser(ROOT, None),
        access.GrantRole(ROOT, ROOT),
        access.AddUser("ann", None),
        access.AddRole("low"),
        access.GrantPermission("low", access.Permission(access.Right.READ_WRITE, b"/", b"m")),
        access.GrantRole("ann", "low"),
        access.SwitchAccessControl(True),
    ):
        assert type(machine.execute(command, SERVER)) is t.AccessResult


# ---- both paths agree ------------------------------------------------------------------------------------------

KEYS = (b"a", b"b", b"c", b"d" * 127, b"e" * 128, b"z", COMPACTOR_KEY)
QUOTA_BYTES = 5_000
RULES = (
    t.SetQuota(0),
    t.SetQuota(QUOTA_BYTES),  # logs from before SetRules
    t.SetRules(0, 0, 1),
    t.SetRules(QUOTA_BYTES, 9_000, 4, expired_revision=5),
    *(t.SetRules(QUOTA_BYTES, 9_000, 128, kept) for kept in (0, 3, t.HALVE, t.HALVE_LATER, t.HALVE_ON_WRITE)),
)


@contextmanager
def general_path():
    """Turns off the shortcuts for executing and encoding."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("paxos_rsm.store.machine.txn._only_puts", lambda *_: False)
        patch.setattr(codec, "encode_puts_response", lambda _: None)
        yield


def assert_decoded_alike(request, ops_max=TXN_OPS_MAX):
    """Compares both decoders for an encoded TxnRequest. Returns whether it is plain."""
    data = length_delimited(TXN, request)
    command = codec._parse_command(data, ops_max)
    checked = check(command, ops_max) or command
    plain = codec.plain_request(TXN, request, ops_max)
    assert codec.decode_command(data, ops_max) == command, request
    assert codec.decode_checked(data, ops_max) == checked, request
    assert plain in (None, checked), request
    return plain is not None


def rarely(rng, usual, *others):
    return rng.choice(others) if rng.random() < 0.04 else usual


def drawn_operation(rng):
    key, end = rarely(rng, rng.choice(KEYS), b""), rarely(rng, b"", b"c", b"\0")
    value = rng.randbytes(rarely(rng, rng.choice((0, 1, rng.randint(115, 130))), rng.randint(16_370, 16_390)))
    put = Put(key, value, rng.choice((0, 0, 0, LEASE, -1)), *(rarely(rng, False, True) for _ in range(3)))
    get = Range(key, end, revision=rarely(rng, 0, -2, 2, 999), sort_order=rarely(rng, 0, 2, 3))
    delete = DeleteRange(key, end, rng.random() < 0.5)
    return rarely(rng, rng.choice((put, put, put, get, delete)), None, Txn((), (put,)))


def drawn_request(rng):
    """Returns an encoded TxnRequest. Some are invalid, malformed, or not canonical."""
    compares = [
        KvCompare(
            rarely(rng, rng.choice(KEYS), b""),
            target,
            rarely(rng, rng.randrange(4), -1, 4),
            b"v" if target == CompareTarget.VALUE else rng.choice((0, 1, 5, LEASE)),
            rarely(rng, b"", b"z"),
        )
        for target in rng.choices(list(CompareTarget), k=rarely(rng, rng.randrange(2), 3, 4, 5))
    ]
    branches = [
        [drawn_operation(rng) for _ in range(rarely(rng, rng.randrange(3), 3, 4, 5))] for _ in range(2)
    ]
    data = request_of(Txn(compares, *branches)).SerializeToString()
    return mutated(rng, data, data, is_proto=True) if rng.random() < 0.3 else data


def drawn_housekeeping(rng, revision):
    lease, alarm = rng.choice((LEASE, -1)), t.SetAlarm(1, rng.choice(list(t.Alarm)), rng.random() < 0.2)
    return rng.choice((t.LeaseGrant(60, lease), t.LeaseRevoke(lease), t.Compact(revision), alarm))


def compare_paths(seed):
    """Applies the same log on both paths. Yields each error or outcome, and whether its transaction was plain."""
    rng = Random(seed)
    fast, general = machines = [KeyValueMachine(codec.KvCodec()) for _ in range(2)]
    has_users = seed // len(RULES) % 2
    for machine in machines:
        assert type(machine.execute(RULES[seed % len(RULES)], SERVER)) is t.SetQuotaResult
        machine.execute(t.LeaseGrant(60, LEASE))
        if has_users:
            enable_access_control(machine)
    ops_max = max(fast.txn_ops_max, LOCK_OPS)
    root, ann = (Caller(user, fast.access.revision, is_relayed=True) for user in (ROOT, "ann"))
    for _ in range(40):
        if rng.random() < 0.2:
            command = drawn_housekeeping(rng, fast.revision)
            assert fast.execute(command, root) == general.execute(command, root)
        caller = rarely(rng, rng.choice((root, ann)), NOBODY, Caller("ann", 1)) if has_users else None
        requests = [drawn_request(rng) for _ in range(3)]
        frame = [length_delimited(TXN, each) for each in requests]
        results = fast.apply_as(caller, frame, AT) if has_users else fast.apply_batch(frame, AT)
        for request, data, result in zip(requests, frame, results, strict=True):
            with general_path():
                command = codec._parse_command(data, ops_max)
                expected = command if command == t.BAD_COMMAND else general.execute(command, caller)
                encoded = codec.encode_result(expected)
            assert (result, codec.encode_result(result)) == (expected, encoded), f"seed {seed}"
            yield getattr(result, "succeeded", result), assert_decoded_alike(request, ops_max)
        assert (fast.running_digest(), fast.counts) == (general.running_digest(), general.counts), (
            f"seed {seed}"
        )
    assert fast.digest() == general.digest(), f"seed {seed}"


@pytest.mark.slow
def test_both_paths_give_the_same_results_and_states():
    seen = {each for seed in range(2 * len(RULES) * short_or_long(1, 5)) for each in compare_paths(seed)}
    for outcome in (
        True,
        False,
        t.LEASE_NOT_FOUND,
        t.KEY_NOT_FOUND,
        t.NO_SPACE,
        t.CORRUPT,
        PERMISSION_DENIED,
    ):
        assert (outcome, True) in seen
    for error in (
        t.BAD_COMMAND,
        t.DUPLICATE_KEY,
        t.EMPTY_KEY,
        t.INVALID_COMPARE,
        t.INVALID_SORT,
        t.TOO_MANY_OPS,
    ):
        assert (error, False) in seen


@pytest.mark.slow
def test_a_transaction_with_one_changed_byte_is_decoded_alike():
    txn = Txn(
        (KvCompare(b"a"),), (Put(b"a", b"v" * 128), Put(b"b", b"1", 7)), (DeleteRange(b"a"), Range(b"a"))
    )
    data = request_of(txn).SerializeToString()
    for at in range(len(data) + 1):
        assert_decoded_alike(data[:at])
        if not data.startswith(b"vv", at):
            for byte in short_or_long((*range(0x24), *range(0x7E, 0x90), 0xFF), range(0x100)):
                assert_decoded_alike(data[:at] + bytes((byte,)) + data[at:])
                assert_decoded_alike(data[:at] + bytes((byte,)) + data[at + 1 :])


def test_padded_and_cut_lengths_are_decoded_alike():
    def field(number, content):
        length = varint(len(content))
        padded = length[:-1] + bytes((length[-1] | 0x80,)) + b"\x80" * rng.choice((0, 0, 1, 9)) + b"\0"
        two_bytes = bytes((len(content) & 0x7F | 0x80, len(content) >> 7))  # wrong from 16 KiB on
        return tag(number) + rng.choice((length, length, padded, two_bytes)) + content

    rng = Random(1)
    for _ in range(1_000):
        put = field(1, b"k") + field(2, b"v" * rng.choice((0, 1, 125, 16_372, 16_376, 16_380, 16_384)))
        data = field(TXN, field(2, field(2, put)))
        assert codec.decode_command(data) == codec._parse_command(data, TXN_OPS_MAX)


def test_a_repeated_key_or_value_replaces_the_first():
    for kind, field, size in product((1, 2, 3), (1, 2), range(codec.OPTIONS_BYTES_MAX + 2)):
        request = pb.PutRequest(key=b"k", value=b"v").SerializeToString() + length_delimited(
            field, bytes(size)
        )
        assert_decoded_alike(length_delimited(2, length_delimited(kind, request)))


def test_unknown_groups_near_protobufs_depth_limit_are_decoded_alike():
    """Protobuf accepts some of these parts alone, but not within a command."""
    for depth in (60, *range(95, 103)):
        groups = b"\x7b" * depth + b"\x7c" * depth
        assert_decoded_alike(length_delimited(1, pb.Compare(key=b"k").SerializeToString() + groups))
        put = pb.PutRequest(key=b"k").SerializeToString() + groups
        assert_decoded_alike(length_delimited(2, length_delimited(2, put)))


# ---- real transactions are plain -------------------------------------------------------------------------------


def real_requests():
    """Yields the transactions of Kubernetes, a batch of puts, and those of locks and elections."""
    for key, lease in ((b"/registry/pods/default/web", 0), (b"/registry/events/" + b"n" * 200, LEASE)):
        is_new, is_unchanged = (KvCompare(key, CompareTarget.MOD, operand=each) for each in (0, 1 << 30))
        yield request_of(Txn((is_new,), (Put(key, bytes(500), lease),)))
        yield request_of(Txn((is_unchanged,), (Put(key, bytes(16_000), lease),), (Range(key),)))
        yield request_of(Txn((is_unchanged,), (DeleteRange(key),), (Range(key),)))
    yield request_of(Txn((KvCompare(COMPACTOR_KEY),), (Put(COMPACTOR_KEY, b"7"),), (Range(COMPACTOR_KEY),)))
    yield request_of(Txn((), tuple(Put(b"k%d" % n, bytes(200)) for n in range(TXN_OPS_MAX))))
    yield queue_entries.entry(b"lock", LEASE, b"")
    yield queue_entries.proclamation(b"lock/1", 5, 0, b"leader")
    yield queue_entries.release(b"lock/1", 5)


@pytest.fixture
def general_decoder(monkeypatch):
    monkeypatch.setattr(codec, "_txn", Mock(wraps=codec._txn))
    return codec._txn


def test_real_transactions_are_plain_under_access_control(general_decoder):
    machine = KeyValueMachine(codec.KvCodec())
    machine.execute(t.LeaseGrant(60, LEASE))
    enable_access_control(machine)
    frame = [codec.command_from_request(each) for each in real_requests()]
    results = machine.apply_as(Caller("ann", machine.access.revision), frame, AT)
    assert {type(each) for each in results} == {t.KvTxnResult}
    general_decoder.assert_not_called()


def test_puts_need_no_plan_and_no_protobuf_for_their_result(monkeypatch):
    machine = KeyValueMachine(codec.KvCodec())
    machine.execute(t.LeaseGrant(60, LEASE))
    monkeypatch.delattr("paxos_rsm.store.machine.txn._plan_branch")
    monkeypatch.delattr(codec, "_fill")
    txn = Txn((KvCompare(b"a"),), (Put(b"a", b"1"), Put(b"b", b"2", LEASE)), (Range(b"a"),))
    assert codec.response_from_bytes(machine.apply(codec.encode_command(txn), AT)).succeeded


@simulated
async def test_real_transactions_of_etcd_clients_are_plain(stage, general_decoder):
    await stage.call(f"Lease/LeaseGrant TTL: 60 ID: {LEASE}")
    for request in real_requests():
        await stage.call("KV/Txn", request)
    general_decoder.assert_not_called()

    await stage.call("KV/Txn success { request_txn {} }")
    general_decoder.assert_called()


@simulated
async def test_locks_elections_and_swaps_of_the_client_are_plain(stage, general_decoder):
    async with stage.client() as kv, kv.lock("l", ttl_s=60), kv.election("e", ttl_s=60) as election:
        await election.campaign("one")
        await election.proclaim("two")
        await election.resign()
        await kv.put("k", "1")
        assert await kv.compare_and_swap("k", "1", "2")
    assert stage.machine.counts.txns >= 4
    general_decoder.assert_not_called()
