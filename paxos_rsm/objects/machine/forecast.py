"""Decides where a round must end, so that a transaction does not make the effects after it stale.

The effect of a transaction applies only if its conditions hold and the store accepts its writes. The leader predicts
that from the applied state, so a round ends before a condition on a key that the round has written. It also ends after
a transaction that a full store may refuse.

Other clients' writes pass the gate, and can falsify any prediction. Work that was stale therefore never follows a
transaction again, and a transaction that was stale ends its round. So no command is stale twice because of another one.
"""

from bisect import bisect_left, insort

from paxos_rsm.store.key_ranges import Span, span
from paxos_rsm.store.machine.records import RECORD_BYTES
from paxos_rsm.store.machine.store import MultiVersionStore
from paxos_rsm.store.machine.types import (
    Command,
    DeleteRange,
    KvError,
    LeaseKeepAlive,
    Operation,
    Put,
    Range,
    Txn,
)

SPANS_MAX = 16
"""Number of deleted ranges above which every condition ends the round, because each is compared with all of them."""


class Forecast:
    """What the work of a round may have done to the key-value store so far."""

    def __init__(self, store: MultiVersionStore) -> None:
        self._free_bytes = store.free_bytes
        self._keys: list[bytes] = []  # sorted
        self._spans: list[Span] = []

    @property
    def may_be_full(self) -> bool:
        return self._free_bytes <= 0

    def knows_conditions(self, txn: Txn) -> bool:
        """Whether the conditions of ``txn`` can be predicted, because the round has written none of their keys."""
        for compare in txn.compare:
            read = span(compare.key, compare.range_end)
            nearest = bisect_left(self._keys, compare.key)
            written = [*self._spans, *map(span, self._keys[nearest : nearest + 1])]
            if any(_overlap(read, each) for each in written):
                return False
        return True

    def add(self, *commands: Command | Operation | KvError) -> None:
        """Notes the writes of commands. For a transaction, both branches count."""
        for command in commands:
            match command:
                case Put(key, value):
                    insort(self._keys, key)
                    self._free_bytes -= len(key) + len(value) + RECORD_BYTES
                case DeleteRange(key, b""):
                    insort(self._keys, key)
                case DeleteRange(key, range_end) if len(self._spans) < SPANS_MAX:
                    self._spans.append(span(key, range_end))
                case Txn(_, success, failure):
                    self.add(*success, *failure)
                case Range() | LeaseKeepAlive() | KvError():
                    pass
                case _:  # for example, revoking a lease may delete any key
                    self._spans = [(b"", None)]


def _overlap(first: Span, second: Span) -> bool:
    start = max(first[0], second[0])
    return all(end is None or start < end for _, end in (first, second))
