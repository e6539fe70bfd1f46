"""Draws commands for the model tests, with few keys and small revisions, so that commands affect each other.

The commands do not know the store's revision, so theirs are distances from it. :func:`placed` makes them absolute.

The tests beside a real etcd use Hypothesis. It chooses one command from a pool of some thousand, sorted from simple to
complex, instead of each field. So examples can be long and still shrink to simple commands.
"""

from functools import cache
from random import Random

from hypothesis import strategies as st

from paxos_rsm.store.key_ranges import ALL_FROM
from paxos_rsm.store.machine.reserve import COMPACTOR_KEY
from paxos_rsm.store.machine.types import (
    HALVE,
    HALVE_LATER,
    HALVE_ON_WRITE,
    Compact,
    CompareTarget,
    DeleteRange,
    KvCompare,
    LeaseGrant,
    LeaseKeepAlive,
    LeaseRevoke,
    Put,
    Range,
    SetQuota,
    SetRules,
    Txn,
)

POOL_SIZE = 3_000

# etcd's sort is stable for up to 12 keys, so the order of equal keys is defined.
KEYS = [b"a", b"b", b"ba", b"b\0", b"c", b"d"]
ODD_KEYS = [b"", b"\0", b"\xff\xff"]
ENDS = [b"", b"", b"", b"", b"b", b"c", b"e", b"a\0", ALL_FROM, ALL_FROM]
VALUES = [b"", b"x", b"y", b"\xff\0"]
LEASES = [0] * 8 + [7, 7, 8, 8, 9, 9, -1]
LEASE_IDS = [7, 8, 9, -1]
TTLS_S = [60, 2, 3, 1, 0, -1, 9_000_000_000, 9_000_000_001]

# Distances from the store's revision. 0 and negative ones stay unchanged ("the newest"), but -9 is one revision ahead.
DISTANCES = [0, 0, 0, 0, 1, 1, 2, 3, 4, 6, 9, 14, 30, -1, -9]
FILTERS = [0, 0, 0, 1, 2, 4, 8, 16, -3]
AHEAD = -9


# ---- one command of each kind --------------------------------------------------------------------------------


def _key(random):
    return random.choice(ODD_KEYS if random.random() < 0.06 else KEYS)


def put(random):
    if random.random() < 0.4:
        return Put(random.choice(KEYS), random.choice(VALUES), random.choice(LEASES))
    ignore_value, ignore_lease = random.random() < 0.2, random.random() < 0.2
    # A kept field usually has no new value, because that is an error.
    wrong = random.random() < 0.1
    value = b"" if ignore_value and not wrong else random.choice(VALUES)
    lease = 0 if ignore_lease and not wrong else random.choice(LEASES)
    return Put(_key(random), value, lease, random.random() < 0.7, ignore_value, ignore_lease)


def delete(random):
    return DeleteRange(_key(random), random.choice(ENDS), random.random() < 0.5)


def range_(random):
    plain = Range(
        _key(random), random.choice(ENDS), random.choice([0, 0, 1, 2, 3, -1]), random.choice(DISTANCES)
    )
    if random.random() < 0.3:
        return plain
    filters = [random.choice(FILTERS) if random.random() < 0.3 else 0 for _ in range(4)]
    return Range(
        *plain[:4],
        random.randrange(3),
        random.randrange(5),
        random.random() < 0.5,
        random.random() < 0.2,
        random.random() < 0.1,
        *filters,
    )


def compare(random):
    target = random.choice(list(CompareTarget))
    operand = random.choice(VALUES) if target == CompareTarget.VALUE else random.randrange(9)
    return KvCompare(random.choice(KEYS), target, random.randrange(4), operand, random.choice(ENDS))


def leaf(random):
    """Returns an operation of a transaction.

    Most are valid, since one invalid operation spoils the whole transaction.
    """
    kind = random.random()
    if kind < 0.05:
        return random.choice([None, put(random), delete(random), range_(random)])
    if kind < 0.45:
        return Put(random.choice(KEYS), random.choice(VALUES), 0, random.random() < 0.5)
    if kind < 0.55:
        return Put(random.choice(KEYS), b"", random.choice(LEASES))
    if kind < 0.6:
        return Put(
            random.choice(KEYS), b"", 0, True, *random.choice([(True, False), (False, True), (True, True)])
        )
    if kind < 0.75:
        end = random.choice(ENDS) if random.random() < 0.3 else b""
        return DeleteRange(random.choice(KEYS), end, random.random() < 0.5)
    if kind < 0.95:
        return Range(random.choice(KEYS), random.choice(ENDS), random.choice([0, 1, 2]))
    return range_(random)._replace(key=random.choice(KEYS))


def plain_put(random):
    return Put(random.choice(KEYS), random.choice(VALUES), random.choice([0, 0, 0, 7]))


def txn(random, depth=0):
    def branch(most):
        nested = (depth < 2 and random.random() < 1 / 6 for _ in range(random.randint(0, most)))
        return tuple([txn(random, depth + 1) if each else leaf(random) for each in nested])

    return Txn(tuple([compare(random) for _ in range(random.randint(0, 2))]), branch(3), branch(2))


def compaction(random):
    return Compact(random.choice(DISTANCES), random.random() < 0.5)


def grant(random):
    return LeaseGrant(random.choice(TTLS_S), random.choice(LEASE_IDS))


def revocation(random):
    return LeaseRevoke(random.choice(LEASE_IDS))


def renewal(random):
    return LeaseKeepAlive(random.choice(LEASE_IDS))


def quota(random):
    """A version counts for some hundred bytes."""
    return SetQuota(random.choice([0, 0, 0, 1, 1500, 3000, 6000, 12_000]))


def rules(random):
    """The reserves allow no overwriting at all, only the compactor's, or a few others, too."""
    return SetRules(
        random.choice([0, 1, 1500, 1500, 3000, 6000]),
        random.choice([0, 700, 5500, 12_000]),
        random.choice([1, 3, 4, 128, 1000]),
        random.choice([0, 0, HALVE_LATER, 1, 4, HALVE, HALVE_ON_WRITE, HALVE_ON_WRITE]),
        random.choice([0, 0, 2, 5, 1000]),
    )


def compactor(random):
    """Returns the transaction with which Kubernetes begins a compaction."""
    is_mine = KvCompare(COMPACTOR_KEY, operand=random.randrange(3))
    return Txn((is_mine,), (Put(COMPACTOR_KEY, b"7"),), (Range(COMPACTOR_KEY),))


# ---- for Hypothesis ------------------------------------------------------------------------------------------


def _pool(make):
    @cache
    def pool():
        random = Random(0)
        # The shortest text first, because hypothesis shrinks towards the beginning.
        return sorted([make(random) for _ in range(POOL_SIZE)], key=lambda each: len(repr(each)))

    return st.integers(0, POOL_SIZE - 1).map(lambda number: pool()[number])


PLAIN_PUTS, PUTS, DELETES, RANGES = map(_pool, (plain_put, put, delete, range_))
TXNS, COMPACTIONS, GRANTS, REVOKES, KEEP_ALIVES = map(_pool, (txn, compaction, grant, revocation, renewal))


def weighted(*choices):
    """Returns one of the strategies with these weights. (``st.one_of`` ignores repeated strategies.)"""
    strategies = [each for weight, each in choices for _ in range(weight)]

    @st.composite
    def one(draw):
        return draw(strategies[draw(st.integers(0, len(strategies) - 1))])

    return one()


# ---- where the store stands ----------------------------------------------------------------------------------


def placed(command, revision):
    """Replaces the distances in a command by revisions of a store at ``revision``."""
    if isinstance(command, Txn):
        success = tuple(placed(operation, revision) for operation in command.success)
        failure = tuple(placed(operation, revision) for operation in command.failure)
        compare = tuple(_placed_compare(each, revision) for each in command.compare)
        return Txn(compare, success, failure)
    if isinstance(command, Range):
        filters = [_back(each, revision) for each in command[9:]]
        at = command._replace(revision=_back(command.revision, revision))
        return Range(*at[:9], *filters)
    if isinstance(command, Compact):
        return command._replace(revision=_back(command.revision, revision))
    return command


def _placed_compare(compare, revision):
    if compare.target in (CompareTarget.CREATE, CompareTarget.MOD) and compare.operand:
        return compare._replace(operand=revision - int(compare.operand))
    return compare


def _back(distance, revision):
    if distance == AHEAD:
        return revision + 1
    return revision - distance if distance > 0 else distance
