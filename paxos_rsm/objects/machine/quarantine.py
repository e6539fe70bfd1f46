"""Keeps track of the objects whose state did not fit a logged effect."""

from collections.abc import Mapping

from paxos_rsm.objects.state.containers import ENCODE
from paxos_rsm.objects.state.effects import Patch
from paxos_rsm.objects.state.journal import Journal


class Quarantine:
    """The quarantined objects, by their names in a folder. A single object has the empty name.

    An effect that cannot be applied would otherwise stop every server, and again at each restart. A quarantined object
    keeps its last consistent state, and new calls fail until an operator loads or deletes it. Effects that are already
    in the log still advance its version and deliver their answers.

    Changes go through the journal, because the transaction of an effect may still fail.
    """

    def __init__(self) -> None:
        self.slots: dict[str, int] = {}
        """For each object, the slot of the first effect that did not fit."""
        self.missed: dict[str, list[list[Patch]]] = {}
        """The patches of each effect that an object lacks, in the encoding of the logged form.

        The cause may be a bug in the class, and then they fit again after a fix. So snapshots keep them.
        """

    def add(self, name: str, slot: int, journal: Journal) -> None:
        """Quarantines an object from ``slot`` on. If it is quarantined already, it keeps its earlier slot."""
        journal.assign(self, "slots", {name: slot} | self.slots)
        journal.assign(self, "missed", {name: []} | self.missed)

    def release(self, name: str, journal: Journal) -> None:
        journal.assign(self, "slots", _all_but(name, self.slots))
        journal.assign(self, "missed", _all_but(name, self.missed))

    def keep_missed(self, name: str, patches: list[Patch], journal: Journal) -> None:
        """Saves the patches that a quarantined object could not apply, for a later retry.

        Does nothing if its earlier patches were discarded, because the sequence would then have a gap.
        """
        if patches and name in self.missed:
            journal.record(self.missed[name].pop)
            self.missed[name].append(patches)

    def for_digest(self) -> bytes:
        """Returns the bytes that digests include, so that servers notice if they quarantine different objects."""
        return ENCODE(self.slots) if self.slots else b""


def _all_but(name: str, by_name: Mapping[str, object]) -> dict[str, object]:
    return {each: value for each, value in by_name.items() if each != name}
