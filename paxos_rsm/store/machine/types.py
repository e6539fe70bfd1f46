r"""The commands, results and errors of the key-value store, with the fields of etcd's v3 messages.

They are named tuples, which are created in a third of the time of a frozen dataclass.

A *revision* counts the transactions that have changed the store, a *version* the writes of a key since it was last
created. A key range is ``[key, range_end)``. An empty ``range_end`` means only ``key``, and ``b"\0"`` everything from
``key`` on.
"""

from enum import IntEnum
from typing import NamedTuple, TypeAlias, Union, final

from paxos_rsm.store.machine.access_commands import AccessCommand


class SortOrder(IntEnum):
    """The order of a range. NONE with a target other than KEY means ASCEND, as in etcd."""

    NONE = 0
    ASCEND = 1
    DESCEND = 2


class SortTarget(IntEnum):
    KEY = 0
    VERSION = 1
    CREATE = 2
    MOD = 3
    VALUE = 4


class CompareResult(IntEnum):
    """The required result of comparing a key with the operand."""

    EQUAL = 0
    GREATER = 1
    LESS = 2
    NOT_EQUAL = 3


class CompareTarget(IntEnum):
    VERSION = 0
    CREATE = 1
    MOD = 2
    VALUE = 3
    LEASE = 4


class Alarm(IntEnum):
    """What an alarm says. The numbers are etcd's."""

    NO_SPACE = 1
    """The store refuses commands that add data."""
    CORRUPT = 2
    """The store refuses all changes."""


class KeyVersion(NamedTuple):
    key: bytes
    create_revision: int
    """The revision in which the key was last created."""
    mod_revision: int
    """The revision that wrote this version."""
    version: int
    """1 for the write that created the key, 2 for the next one. 0 marks a deletion."""
    value: bytes
    lease: int = 0


#
# Fields with few values are plain integers, so that `check` can refuse numbers that this version does not know.


@final
class Range(NamedTuple):
    """Reads a key, or the keys of a range."""

    key: bytes
    range_end: bytes = b""
    limit: int = 0
    """Maximum number of keys to return. 0 or less: all."""
    revision: int = 0
    """The revision to read. 0 or less: the latest."""
    sort_order: int = SortOrder.NONE
    sort_target: int = SortTarget.KEY
    serializable: bool = False
    """Whether the server may answer from its own state, which may be stale. The store ignores it."""
    keys_only: bool = False
    count_only: bool = False
    min_mod_revision: int = 0
    max_mod_revision: int = 0
    min_create_revision: int = 0
    max_create_revision: int = 0


@final
class Put(NamedTuple):
    key: bytes
    value: bytes = b""
    lease: int = 0
    prev_kv: bool = False
    """Whether to return the previous version."""
    ignore_value: bool = False
    """Whether to keep the value. The key must exist."""
    ignore_lease: bool = False
    """Whether to keep the lease. The key must exist."""


@final
class DeleteRange(NamedTuple):
    """Deletes a key, or the keys of a range."""

    key: bytes
    range_end: bytes = b""
    prev_kv: bool = False
    """Whether to return the deleted versions."""


class KvCompare(NamedTuple):
    """A condition on a key, or on every key of a range."""

    key: bytes
    target: int = CompareTarget.VERSION
    result: int = CompareResult.EQUAL
    operand: int | bytes = 0
    """Bytes if the target is VALUE, otherwise an integer."""
    range_end: bytes = b""


@final
class Txn(NamedTuple):
    """Executes ``success`` if every condition holds, otherwise ``failure``, in one step."""

    compare: tuple[KvCompare, ...] = ()
    success: tuple["Operation", ...] = ()
    failure: tuple["Operation", ...] = ()


class Compact(NamedTuple):
    """Removes every version that no read at ``revision`` or later can see."""

    revision: int
    physical: bool = False
    """A field of etcd: whether to wait until the space is free. It has no effect here."""


class LeaseGrant(NamedTuple):
    ttl_s: int
    id: int
    """Chosen by the caller. Not 0."""


class LeaseRevoke(NamedTuple):
    """Ends a lease and deletes its keys, all in one revision."""

    id: int


class LeaseKeepAlive(NamedTuple):
    """Restarts the time of a lease."""

    id: int


class SetQuota(NamedTuple):
    """Sets the maximum size of the state. It is a command because every server must refuse the same puts."""

    quota_bytes: int
    """0: no limit."""


HALVE = 2**62
"""As ``kept_revisions``: any change that fills the store halves its history. Only used beside release 0.3."""
HALVE_LATER = HALVE + 1
"""As ``kept_revisions``: keeps all, in every release. The leader begins the halving when the store nears its quota."""
HALVE_ON_WRITE = HALVE + 2
"""As ``kept_revisions``: a write that finds the store full first discards the older half of the history."""


class SetRules(NamedTuple):
    """Sets the quota and the other rules that every server must apply alike. The store keeps the latest ones."""

    quota_bytes: int
    """0: no limit."""
    reserve_bytes: int
    """Size of the reserve above the quota (``reserve.py``)."""
    txn_ops_max: int
    """Maximum number of conditions, or of operations in a branch, of a transaction."""
    kept_revisions: int = 0
    """Number of latest revisions that a full store keeps. 0: all. May also be one of the HALVE constants."""
    expired_revision: int = 0
    """A revision that is older than the retention. A full store is compacted there. 0: none."""


class SetAlarm(NamedTuple):
    """Sets or ends an alarm in the name of a person."""

    member_id: int
    alarm: int
    """One of :class:`Alarm`."""
    is_set: bool


Operation: TypeAlias = Union[Range, Put, DeleteRange, Txn, None]  # noqa: UP007 (it is recursive: a Txn has operations)
"""An operation of a transaction. None stands for one that is empty or unknown to this version."""

Command: TypeAlias = (
    Range
    | Put
    | DeleteRange
    | Txn
    | Compact
    | LeaseGrant
    | LeaseRevoke
    | LeaseKeepAlive
    | SetQuota
    | SetRules
    | SetAlarm
    | AccessCommand
)


#
# `revision` is that of the store after the command. In a transaction, it is that after the operations so far.


class KvRangeResult(NamedTuple):
    revision: int
    kvs: tuple[KeyVersion, ...]
    more: bool
    """Whether ``limit`` has left something out."""
    count: int  # type: ignore[assignment] # etcd's word, which is also a method of every tuple
    """Number of keys in the range, regardless of the limit and of the filters on revisions."""


class KvPutResult(NamedTuple):
    revision: int
    prev_kv: KeyVersion | None = None


class DeleteRangeResult(NamedTuple):
    """Keys were deleted, or the range was empty."""

    revision: int
    deleted: int
    prev_kvs: tuple[KeyVersion, ...] = ()


class KvTxnResult(NamedTuple):
    """The results of the operations in the executed branch."""

    revision: int
    succeeded: bool
    responses: tuple["OperationResult", ...]


class CompactResult(NamedTuple):
    revision: int


class LeaseGrantResult(NamedTuple):
    revision: int
    id: int
    ttl_s: int
    """The granted time, at least LEASE_TTL_MIN_S."""


class LeaseRevokeResult(NamedTuple):
    revision: int


class LeaseKeepAliveResult(NamedTuple):
    """The time of a lease was restarted, or there is no such lease, which is not an error."""

    revision: int
    id: int
    ttl_s: int
    """0: there is no such lease."""


class SetQuotaResult(NamedTuple):
    """The quota was set, alone or with the other rules."""

    revision: int
    state_bytes: int
    """The present size of the state."""


class AccessResult(NamedTuple):
    """A command of access control, or SetAlarm, was executed."""

    revision: int


@final
class KvError(NamedTuple):
    """The command was refused and has changed nothing."""

    code: int
    """A gRPC status code."""
    message: str
    """etcd's text, if it has one, because clients compare it."""


OperationResult: TypeAlias = KvRangeResult | KvPutResult | DeleteRangeResult | KvTxnResult
LeaseResult: TypeAlias = LeaseGrantResult | LeaseRevokeResult | LeaseKeepAliveResult
Result: TypeAlias = OperationResult | CompactResult | LeaseResult | SetQuotaResult | AccessResult | KvError


INVALID_ARGUMENT = 3
NOT_FOUND = 5
RESOURCE_EXHAUSTED = 8
FAILED_PRECONDITION = 9
OUT_OF_RANGE = 11
DATA_LOSS = 15

EMPTY_KEY = KvError(INVALID_ARGUMENT, "etcdserver: key is not provided")
KEY_NOT_FOUND = KvError(INVALID_ARGUMENT, "etcdserver: key not found")
VALUE_PROVIDED = KvError(INVALID_ARGUMENT, "etcdserver: value is provided")
LEASE_PROVIDED = KvError(INVALID_ARGUMENT, "etcdserver: lease is provided")
TOO_MANY_OPS = KvError(INVALID_ARGUMENT, "etcdserver: too many operations in txn request")
DUPLICATE_KEY = KvError(INVALID_ARGUMENT, "etcdserver: duplicate key given in txn request")
INVALID_SORT = KvError(INVALID_ARGUMENT, "etcdserver: invalid sort option")
REQUEST_TOO_LARGE = KvError(INVALID_ARGUMENT, "etcdserver: request is too large")
COMPACTED = KvError(OUT_OF_RANGE, "etcdserver: mvcc: required revision has been compacted")
FUTURE_REVISION = KvError(OUT_OF_RANGE, "etcdserver: mvcc: required revision is a future revision")
NO_SPACE = KvError(RESOURCE_EXHAUSTED, "etcdserver: mvcc: database space exceeded")
CORRUPT = KvError(DATA_LOSS, "etcdserver: corrupt cluster")
LEASE_NOT_FOUND = KvError(NOT_FOUND, "etcdserver: requested lease not found")
LEASE_EXISTS = KvError(FAILED_PRECONDITION, "etcdserver: lease already exists")
LEASE_TTL_TOO_LARGE = KvError(OUT_OF_RANGE, "etcdserver: too large lease TTL")

# Errors for which etcd has no text.
LEASE_WITHOUT_ID = KvError(
    INVALID_ARGUMENT,
    "paxos_rsm: a lease that a command grants needs an ID other than 0: choose a random one of 63 bits",
)
BAD_COMMAND = KvError(
    INVALID_ARGUMENT, "paxos_rsm: the bytes are not a command of the key-value store that this version knows"
)
NOT_A_QUERY = KvError(INVALID_ARGUMENT, "paxos_rsm: a query must be a range, or a transaction of ranges")
INVALID_COMPARE = KvError(INVALID_ARGUMENT, "paxos_rsm: a compare has a target or a result that is unknown")
TOO_DEEP = KvError(INVALID_ARGUMENT, "paxos_rsm: transactions are nested more than 32 deep")
