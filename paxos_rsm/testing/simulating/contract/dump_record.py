"""Says where two states differ, for a breach that would otherwise show only their digests."""

from collections.abc import Iterator
from contextlib import contextmanager

from paxos_rsm.machines.base import StateMachine
from paxos_rsm.machines.interfaces import interfaces_of
from paxos_rsm.machines.user_code.states.dump_text import where_dumps_differ
from paxos_rsm.testing.inspection.dumps import dump_in


def dump_to_compare(machine: StateMachine) -> bytes | None:
    """Returns None if the snapshot fails, or if the machine is a replicated object, whose snapshot has our format."""
    if interfaces_of(machine).effects is not None:
        return None
    try:
        return dump_in(machine.snapshot()).data
    except Exception:  # another check reports it
        return None


def dumps_remark(one: bytes | None, other: bytes | None) -> str:
    """Returns the end of a breach's detail. It is empty if the dumps are equal, or if one is missing."""
    if one is None or other is None or one == other:
        return ""
    return f"; in the dumps: {where_dumps_differ(one, other)}"


class DumpRecord:
    """Keeps the dump behind each digest, because a machine has often moved on when a later one differs from it.

    That costs a snapshot for each digest. So it records only while a failed case, already shrunk, is run once more.
    """

    def __init__(self) -> None:
        self._is_recording = False
        self._dumps_by_digest: dict[bytes, bytes | None] = {}

    @contextmanager
    def recording(self) -> Iterator[None]:
        self._is_recording = True
        try:
            yield
        finally:
            self._is_recording = False
            self._dumps_by_digest.clear()

    def note(self, machine: StateMachine, digest: bytes) -> None:
        """Call this with the digest of the machine's present state."""
        if self._is_recording and digest not in self._dumps_by_digest:
            self._dumps_by_digest[digest] = dump_to_compare(machine)

    def remark(self, digest: bytes, other_digest: bytes) -> str:
        return dumps_remark(self._dumps_by_digest.get(digest), self._dumps_by_digest.get(other_digest))
