"""Checks that the work for an order of the bank is bounded without faults, however many orders wait."""

from collections import Counter
from collections.abc import Iterable

from paxos_rsm.machines.frames import Frame
from paxos_rsm.paxos.types import Batch, Entry, split_frames
from paxos_rsm.slot_log.codec.frames import decode_frame
from paxos_rsm.testing.bank.orders import BankOrder
from paxos_rsm.testing.engine.failure import Broken

RUNS_MAX = 2
"""Maximum number of times that any one call runs."""
COPIES_MAX = 4
"""Maximum number of times that any one order is in the log."""
MEAN_RUNS_MAX = 1.5
"""Maximum runs per call, on average."""
LOG_FACTOR_MAX = 2.0
"""Maximum bytes of the log per byte of the orders and their effects."""
EFFECT_BYTES = 150
"""Approximate size of the effect of a posting, without its note."""
SAMPLE_MIN = 15
"""Number of calls that must have run before the averages are checked."""


class OrderCosts:
    """The costs of the orders that clients make from now on."""

    def __init__(self) -> None:
        self._orders: dict[bytes, BankOrder] = {}
        self._runs: Counter[str] = Counter()

    def ordered(self, command: bytes, order: BankOrder) -> None:
        self._orders[command] = order

    def ran(self, tag: str) -> None:
        self._runs[tag] += 1

    def check(self, log: Iterable[Entry]) -> None:
        """Raises Broken if a bound is exceeded. ``log`` has the entries since the first order."""
        postings = [posting for order in self._orders.values() for posting in order.postings]
        runs = [self._runs[posting.tag] for posting in postings if posting.tag in self._runs]
        copies, log_bytes = self._logged(log)
        _expect("copies of one order in the log", max(copies.values(), default=0), COPIES_MAX)
        _expect("runs of one call", max(runs, default=0), RUNS_MAX)
        if len(runs) >= SAMPLE_MIN:
            needed = sum(map(len, self._orders)) + sum(EFFECT_BYTES + each.note_bytes for each in postings)
            _expect("runs per call", sum(runs) / len(runs), MEAN_RUNS_MAX)
            _expect("bytes of log per byte of orders and effects", log_bytes / needed, LOG_FACTOR_MAX)

    def _logged(self, log: Iterable[Entry]) -> tuple[Counter[bytes], int]:
        """Returns how often each order is in the log, and the bytes of all frames with orders or effects."""
        copies: Counter[bytes] = Counter()
        log_bytes = 0
        for data in (data for entry in log if type(entry) is Batch for data in split_frames(entry.data)):
            if isinstance(frame := decode_frame(data), Frame):
                orders = [command for command in frame.commands if command in self._orders]
                copies.update(orders)
                log_bytes += len(data) if orders or frame.effects else 0
        return copies, log_bytes


def _expect(what: str, found: float, most: float) -> None:
    if found > most:
        raise Broken("cost", f"without faults, there were {found:.3g} {what}; the bound is {most:g}")
