"""``Admin.Log``: pages of this server's decided entries. It reads the log in memory, and needs no leader."""

from paxos_rsm.calls.hosting import Hosting
from paxos_rsm.errors import OutOfRange, Unavailable
from paxos_rsm.net.builtin.server_call import ServerCall
from paxos_rsm.paxos.log import entry_bytes
from paxos_rsm.paxos.types import NO_BALLOT, Batch, ConfigChange, Entry, Slot
from paxos_rsm.server.admin.log_summaries import BatchSummarizer, member_changes
from paxos_rsm.slot_log.codec.entries import ballot_to_pb
from paxos_rsm.slot_log.replica.handle import DecidedLog
from paxos_rsm.v1 import admin_pb2 as pb

PAGE_BYTES = 256 * 1024
"""A page ends once it has read this many bytes of entries, including hidden ones."""


class LogService:
    def __init__(self, log: DecidedLog, hosting: Hosting) -> None:
        self._log = log
        self._batches = BatchSummarizer(hosting)

    async def Log(self, request: pb.LogRequest, _call: ServerCall) -> pb.LogResponse:
        slot, read_bytes = self._start_of(request), 0
        page = pb.LogResponse(decided_slot=self._log.slots.stop - 1)
        # The log can be compacted during a pause, so each slot is checked again.
        while slot <= page.decided_slot and slot in self._log.slots and read_bytes < PAGE_BYTES:
            ballot, entry = self._log.read(slot)
            kind, commands = await self._summarize(slot, entry, request.all)
            if commands or request.all or not isinstance(entry, Batch):
                vote = None if ballot == NO_BALLOT else ballot_to_pb(ballot)
                page.entries.add(slot=slot, ballot=vote, kind=kind, commands=commands)
            read_bytes += entry_bytes(entry)
            slot += -1 if request.backward else 1
            if 0 < request.limit <= len(page.entries):
                break
        page.next_slot = slot
        page.more = slot in self._log.slots if request.backward else slot <= page.decided_slot
        return page

    def _start_of(self, request: pb.LogRequest) -> Slot:
        slots = self._log.slots
        if not request.slot:
            return slots.stop - 1 if request.backward else slots.start
        if request.backward and request.slot >= slots.stop:
            raise Unavailable(
                f"this server does not have slot {request.slot} yet; retry, or use another server"
            )
        if not request.backward and request.slot < slots.start:
            raise OutOfRange(
                f"slot {request.slot} has been compacted; the first available slot is {slots.start}"
            )
        return request.slot

    async def _summarize(
        self, slot: Slot, entry: Entry, with_routine: bool
    ) -> tuple[str, list[pb.LoggedCommand]]:
        """Returns the kind and the commands of an entry."""
        if isinstance(entry, Batch):
            return "batch", await self._batches.summarize(slot, entry, with_routine=with_routine)
        if isinstance(entry, ConfigChange):
            latest = self._log.configuration_before(self._log.slots.stop) or entry.configuration
            return "config", member_changes(self._log.configuration_before(slot), entry.configuration, latest)
        return "noop", []
