"""Commands that are refused in any state, with etcd's messages.

``check`` returns the error, or None for a valid command.
"""

from paxos_rsm.store.key_ranges import ALL_FROM
from paxos_rsm.store.machine import validation
from paxos_rsm.store.machine.types import (
    DUPLICATE_KEY,
    EMPTY_KEY,
    INVALID_COMPARE,
    INVALID_SORT,
    KEY_NOT_FOUND,
    LEASE_PROVIDED,
    TOO_DEEP,
    TOO_MANY_OPS,
    VALUE_PROVIDED,
    Compact,
    DeleteRange,
    KvCompare,
    KvError,
    Put,
    Range,
    Txn,
)
from paxos_rsm.store.machine.validation import TXN_DEPTH_MAX, TXN_OPS_MAX, check, is_read_only


def txn(*success, failure=()):
    """Returns a transaction without comparisons."""
    return Txn((), success, failure)


def test_malformed_commands():
    for command, error in (
        (Range(b""), EMPTY_KEY),
        (Range(b"", b"z"), EMPTY_KEY),
        (Put(b"", b"v"), EMPTY_KEY),
        (DeleteRange(b"", ALL_FROM), EMPTY_KEY),
        (txn(Put(b"")), EMPTY_KEY),
        (txn(failure=(Range(b""),)), EMPTY_KEY),
        (txn(txn(DeleteRange(b""))), EMPTY_KEY),
        (Txn((KvCompare(b""),)), EMPTY_KEY),
        (Put(b"k", b"v", ignore_value=True), VALUE_PROVIDED),
        (Put(b"k", lease=1, ignore_lease=True), LEASE_PROVIDED),
        (txn(Put(b"k", b"v", ignore_value=True)), VALUE_PROVIDED),
        (Range(b"k", sort_order=3), INVALID_SORT),
        (Range(b"k", sort_target=5), INVALID_SORT),
        (Range(b"k", sort_order=-1), INVALID_SORT),
        (txn(Range(b"k", sort_target=-1)), INVALID_SORT),
        (Txn((KvCompare(b"k", target=5),)), INVALID_COMPARE),
        (Txn((KvCompare(b"k", result=4),)), INVALID_COMPARE),
        (Txn((KvCompare(b"k", result=-1),)), INVALID_COMPARE),
        (txn(None), KEY_NOT_FOUND),  # a missing operation; the message is etcd's
        (Range(b"k", b"a"), None),
        (Range(b"\0", ALL_FROM, limit=-1, revision=-1), None),
        (Put(b"k", lease=9), None),  # whether the lease exists depends on the state
        (Put(b"k", ignore_value=True, ignore_lease=True), None),
        (DeleteRange(b"k"), None),
        (Compact(-1), None),
        (Txn(), None),
        (txn(Range(b"a"), Put(b"a"), failure=(Put(b"a"),)), None),
    ):
        assert check(command) == error, command


# ---- how many operations ---------------------------------------------------------------------------------------


def puts(count, prefix=b"k"):
    """Returns this number of puts of different keys."""
    return tuple(Put(prefix + b"%d" % n) for n in range(count))


def test_128_operations_pass_and_129_do_not():
    most, compares = TXN_OPS_MAX, (KvCompare(b"k"),) * TXN_OPS_MAX
    assert most == 128
    assert check(Txn(compares, puts(most), puts(most))) is None  # the limit applies to each kind separately
    assert check(Txn((*compares, KvCompare(b"k")))) == TOO_MANY_OPS
    assert check(txn(*puts(most + 1))) == TOO_MANY_OPS
    assert check(txn(failure=puts(most + 1))) == TOO_MANY_OPS


def test_a_nested_transaction_shares_the_operation_limit_with_its_parent():
    assert check(txn(txn(*puts(127)))) is None
    assert check(txn(txn(*puts(128)))) == TOO_MANY_OPS
    assert check(txn(txn(*puts(126)), Put(b"a"))) is None
    assert check(txn(txn(*puts(127)), Put(b"a"))) == TOO_MANY_OPS


def test_transactions_nest_only_so_deep():
    command = Txn()
    for _ in range(TXN_DEPTH_MAX - 1):
        command = txn(command)
    assert check(command) is None
    assert check(txn(command)) == TOO_DEEP


# ---- one key, twice --------------------------------------------------------------------------------------------

PUT = Put(b"abc")
DEL_KEY = DeleteRange(b"abc")
DEL_RANGE = DeleteRange(b"a", b"b")
DEL_BESIDE = DeleteRange(b"abb", b"abc")


def test_one_key_is_written_once():
    for operations in (
        (PUT, PUT),
        (PUT, Put(b"abd"), PUT),
        (PUT, DEL_KEY),
        (DEL_KEY, PUT),
        (DEL_RANGE, PUT),
        (DEL_BESIDE, DEL_RANGE, DeleteRange(b"x"), PUT),
        (PUT, txn(PUT)),
        (txn(PUT), txn(failure=(PUT,))),
        (PUT, txn(DEL_RANGE)),
        (PUT, txn(failure=(DEL_RANGE,))),
        (DEL_RANGE, txn(PUT)),
        (DEL_RANGE, txn(failure=(txn(PUT),))),
        (txn(DEL_RANGE), txn(PUT)),
        (txn(PUT, PUT),),
        (txn(failure=(PUT, DEL_KEY)),),
    ):
        assert check(txn(*operations)) == check(txn(failure=operations)) == DUPLICATE_KEY, operations


def test_what_is_not_a_duplicate():
    for operations in (
        (PUT, DEL_BESIDE),
        (PUT, DeleteRange(b"abc\0")),
        (DEL_KEY, DEL_RANGE),
        (PUT, Range(b"abc")),
        (txn(PUT, failure=(PUT,)),),  # only one of the branches is executed
        (txn(PUT), txn(DEL_RANGE)),  # etcd accepts this order only
        (DeleteRange(b"a", ALL_FROM), PUT),  # etcd ignores deletions without an end here
        (DeleteRange(b"z", b"a"), PUT),  # deletes nothing
    ):
        assert check(txn(*operations)) is None, operations


# ---- queries ---------------------------------------------------------------------------------------------------


def test_what_can_be_asked_as_a_query():
    assert is_read_only(Range(b"a"))
    assert is_read_only(Txn())
    assert is_read_only(txn(Range(b"a"), txn(failure=(Range(b"b"),))))
    assert not is_read_only(PUT)
    assert not is_read_only(DEL_KEY)
    assert not is_read_only(Compact(1))
    assert not is_read_only(txn(Range(b"a"), failure=(PUT,)))
    assert not is_read_only(txn(txn(failure=(DEL_KEY,))))
    assert not is_read_only(txn(None))


def test_the_refusals_and_limits_are_those_under_which_released_versions_wrote_their_logs():
    refusals = [each for each in vars(validation).values() if isinstance(each, KvError)]
    found = len(refusals), validation.TXN_OPS_MAX, validation.TXN_DEPTH_MAX, validation.LOCK_OPS
    assert found == (10, 128, 32, 3), "servers of mixed versions would differ; see the top of validation.py"
