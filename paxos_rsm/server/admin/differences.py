"""Explains the findings of ``slot_log/replica/checks/state_check.py`` in the log and the status."""

import asyncio
import logging
from collections import Counter

from paxos_rsm.calls.hosting import Hosting
from paxos_rsm.paxos.types import Batch
from paxos_rsm.server.admin.log_summaries import BatchSummarizer
from paxos_rsm.slot_log.replica.handle import ReplicaHandle
from paxos_rsm.slot_log.transport.handshake import shown
from paxos_rsm.v1.admin_pb2 import StatusResponse

log = logging.getLogger(__name__)

POLL_S = 0.5
METHODS_MAX = 8


def _as_text(excuse: str) -> str:
    """An excuse may quote an exception of the user's."""
    return shown(excuse).encode(errors="replace").decode()


class Differences:
    def __init__(self, replica: ReplicaHandle, hosting: Hosting) -> None:
        self._replica, self._hosting = replica, hosting
        self._slots, self._calls = range(0), ""
        """The slots of the finding that was logged last, and the calls in them."""

    def add_status(self, status: StatusResponse) -> None:
        if (states := self._replica.states) is not None:
            status.not_compared = _as_text(states.excuse)
            status.digest_is_slow = states.is_slow
            status.differs_from.extend(self._names())
            if states.differing:
                status.results_differ = states.results_differ
            if states.suspect_slots:  # it outlasts the finding, to explain the stand-by of another member
                status.difference = self._where()

    def _names(self) -> list[str]:
        states, configuration = self._replica.states, self._replica.status().configuration
        members = configuration.members if configuration else ()
        return sorted(each.name for each in members if states and each.incarnation in states.differing)

    def _where(self) -> str:
        slots = self._replica.states.suspect_slots if self._replica.states else self._slots
        return f"That began in slots {slots[0]} to {slots[-1]}{self._calls if slots == self._slots else ''}"

    async def run(self) -> None:
        """Logs each finding, its end, and an excuse. It reads the suspect slots before the log is compacted."""
        excuse = ""
        names: list[str] = []
        while (states := self._replica.states) is not None:
            await asyncio.sleep(POLL_S)
            if states.excuse and not excuse:
                log.warning("this member does not compare its whole state: %s", _as_text(states.excuse))
            excuse = states.excuse
            before, names, slots = names, self._names(), states.suspect_slots
            if names and slots != self._slots:
                before, self._slots, self._calls = [], slots, await self._calls_in(slots)
            if not set(names) <= set(before):
                log.warning(
                    "the state of this member differs from that of %s. %s. Run `paxos-rsm doctor`",
                    *(", ".join(names), self._where()),
                )
            elif before and not names:
                log.info("the state of this member no longer differs from that of any other")

    async def _calls_in(self, slots: range) -> str:
        """Lists the methods and timers that ran, the rarest first, because a frequent one would have shown earlier."""
        calls, decided, batches = Counter[str](), self._replica.log, BatchSummarizer(self._hosting)
        for slot in range(max(slots.start, decided.slots.start), slots.stop):
            if slot in decided.slots and isinstance(entry := decided.read(slot)[1], Batch):
                commands = await batches.summarize(slot, entry, with_routine=False)
                calls.update(each.subject or "a timer" for each in commands if each.op in ("call", "timer"))
        rarest = [f"{name} ({times:,})" for name, times in reversed(calls.most_common())]
        more = f" and {len(rarest) - METHODS_MAX} more" * (len(rarest) > METHODS_MAX)
        which = "which" if slots.start in decided.slots else f"of which those from {decided.slots.start} on"
        return f", {which} ran {', '.join(rarest[:METHODS_MAX])}{more}" if rarest else ""
