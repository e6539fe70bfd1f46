"""Writes, reads and hashes the state of a folder.

A snapshot has a snapshot of the template, the names of the attributes, and then the name and the attributes of each
other object.
"""

from collections.abc import Iterable, Iterator, Mapping
from functools import partial
from hashlib import blake2b
from itertools import chain

import msgspec

from paxos_rsm.machines.slices import cut
from paxos_rsm.objects.json_state import TIMERS
from paxos_rsm.objects.machine.snapshots import ObjectSnapshots, framed, unframed
from paxos_rsm.objects.machine.stored_folder import StoredFolder
from paxos_rsm.objects.state.containers import TrackedDict
from paxos_rsm.objects.state.journal import View
from paxos_rsm.objects.state.shapes import Shape, encodable, encoder_of, pieces
from paxos_rsm.objects.state.stack import retry_on_overflow
from paxos_rsm.objects.state.value_caches import without_filling

PART_BYTES = 64 * 1024
"""Size of the parts of a snapshot. Small objects share one, since each part takes time."""


class FolderSnapshots(ObjectSnapshots):
    """The snapshots of all objects in a folder."""

    _stored: StoredFolder

    def snapshot(self) -> Iterator[bytes]:
        """Returns the template and all objects as of this call, in parts."""
        first = framed(b"".join(self._parts(self._view(), self._header())))
        return cut(chain([first], self._parts_of_all()), PART_BYTES)

    def _parts_of_all(self) -> Iterator[bytes]:
        """Returns the snapshot parts of all objects as of this call, even if they are consumed later."""
        return self._parts_in(self._stored.journal.view({}), self._stored.entries, self._stored.form.shapes)

    def _parts_in(self, view: View, objects: TrackedDict, shapes: Mapping[str, Shape]) -> Iterator[bytes]:
        """Yields the attribute names, and then each object's name and attributes, as of a view."""
        encode = encoder_of(view)
        yield framed(encode(list(shapes)))
        for batch in pieces(objects, view):
            for name, entry in batch:
                yield framed(name.encode())
                for attribute, shape in shapes.items():
                    # Commands may run between two parts, so each time the view says what the object was.
                    value = encodable(view.content(entry)[attribute], shape)
                    for piece in pieces(value, view):
                        yield framed(encode(piece))
                    yield framed(b"")
                yield b""  # lets the server do other work

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Restores the template and then all objects. Raises MachineFailed if they do not fit the class."""
        stored, parts = self._stored, unframed(chunks)
        super().restore([next(parts, b"")])
        try:
            without_filling(partial(self._read_objects, parts))
        except (TypeError, ValueError, LookupError, RecursionError) as error:
            raise self._snapshot_mismatch(error) from None
        stored.in_order.update(stored.entries)
        stored.journal.armed = list(stored.timers)
        stored.check_timers(
            stored.entries[name].content[TIMERS][timer].call for timer, name in stored.timers.items()
        )
        stored.check_members()

    def _read_objects(self, parts: Iterator[bytes]) -> None:
        """Reverses :meth:`_parts_in`. An empty part ends each attribute. Unknown attributes are skipped."""
        attributes = msgspec.msgpack.decode(next(parts, b""), type=list[str])
        while name := next(parts, b"").decode():
            raw = {each: list(iter(partial(next, parts, b""), b"")) for each in attributes}
            decoded = {
                each: shape.decoded(raw[each])
                for each, shape in self._stored.form.shapes.items()
                if each in raw
            }
            self._stored.entries.content[name] = retry_on_overflow(self._stored.new_entry, name, decoded)

    def digest(self) -> bytes:
        """Returns a hash of the template and all objects."""
        digest = blake2b(super().digest(), digest_size=16)
        for part in self._parts_of_all():
            digest.update(part)
        return digest.digest()
