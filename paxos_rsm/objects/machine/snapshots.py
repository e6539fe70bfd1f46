"""Writes, reads and hashes the state of a replicated object.

A snapshot is a sequence of parts, each after its length: the header, then for each attribute its elements
in lists, and an empty part. The header is a map, so that later versions can add to it.
"""

import logging
from collections.abc import Callable, Collection, Iterable, Iterator
from functools import partial
from hashlib import blake2b
from typing import Any, TypeVar

import msgspec

from paxos_rsm.errors import MachineFailed
from paxos_rsm.machines.effects import StateVersion
from paxos_rsm.objects.json_state import TIMERS
from paxos_rsm.objects.machine.forms import Form
from paxos_rsm.objects.machine.rounds import EffectPart
from paxos_rsm.objects.machine.rules import MANUAL
from paxos_rsm.objects.machine.stored_object import FORMED, StoredObject
from paxos_rsm.objects.packing import LEFT_OUT, PackingFailed
from paxos_rsm.objects.replicated import Replicated
from paxos_rsm.objects.state.constants import with_constants
from paxos_rsm.objects.state.containers import ENCODE
from paxos_rsm.objects.state.effects import Patch
from paxos_rsm.objects.state.journal import Journal, View
from paxos_rsm.objects.state.loans import store_loans
from paxos_rsm.objects.state.shapes import encodable, encoded
from paxos_rsm.objects.state.value_caches import without_filling

LENGTH_BYTES = 4

T = TypeVar("T")

log = logging.getLogger(__name__)


class ObjectSnapshots:
    """Writes and restores the snapshots of one object.

    A snapshot shows the state at its start, although commands continue while it is written. It has only the attributes
    of the logged form, so that servers with another version of the class can read it.
    """

    def __init__(self, stored: StoredObject) -> None:
        self._stored = stored
        self._local = stored.local
        self.packing_error = ""
        """Why the last snapshot does not use the packing that the class declares."""

    def snapshot(self) -> Iterator[bytes]:
        """Returns the state as of this call, in parts. It uses the class's packing if all servers can read it."""
        replicated, form = self._stored.object, self._stored.form
        packing, header = self._local.definition.packing, self._header()
        self.packing_error = ""
        computed: Collection[str] | None = packing.computed  # attributes to omit; None: do not pack at all
        if form.content is not None:
            agreed = form.content.computed
            computed = agreed and [name for name in agreed if name in packing.computed]
        elif packing.since > (form.version if form.exists else self._local.definition.version):
            computed = None
        if packing.only_read or computed is None:
            return self._parts(self._view(), header)
        no_hashes: dict[str, bytes] = {}
        leave_out = self._with_constants(packing.leave_out)
        header["left_out"] = self._packed_or(no_hashes, leave_out, replicated, form.shapes, computed)
        return self._parts(self._view(), header, lambda part: self._packed_or(part, packing.pack, part))

    def _header(self) -> dict[str, Any]:
        """Returns the header of a snapshot. It has only the keys that all servers of the logged form know."""
        stored = self._stored
        journal, form, quarantine = stored.journal, stored.form, stored.quarantine
        header: dict[str, Any] = {"version": form.version}
        header |= {"time_ms": journal.time_ms, "checksum": journal.checksum}
        if journal.events_resume_at:
            header["events_resume_at"] = journal.events_resume_at
        if stored.must_jump:
            header["must_jump"] = True
        if stored.has_strict_notice:
            header["strict"] = True
        if form.has_effects or stored.parts:
            header["parts"] = [*stored.parts]
        if form.has_effects:
            header |= {"state_version": stored.state_version, "lacking": sorted(form.lacking)}
        if quarantine.slots:  # Releases that know no quarantine refuse a header without the version.
            header["quarantine"] = {"state_version": header.pop("state_version"), "slots": quarantine.slots}
            header["missed"] = {name: [*effects] for name, effects in sorted(quarantine.missed.items())}
        if form.content is not None:
            header |= {"version": FORMED + form.version, "form": form.content, "number": form.number}
        return header

    def _packed_or(self, default: T, pack: Callable[..., T], *arguments: Any) -> T:
        """Returns ``pack(*arguments)``. If the class's packing fails, logs that once and returns ``default``."""
        try:
            return pack(*arguments)
        except PackingFailed as error:
            if not self.packing_error:
                log.error("%s. The snapshot has the automatic form", error)
            self.packing_error = str(error)
            return default

    def _view(self) -> View:
        """Returns a view of the attributes in the logged form, which later commands do not change."""
        state = vars(self._stored.object)
        fields = {name: encodable(state[name], shape) for name, shape in self._stored.form.shapes.items()}
        return self._stored.journal.view(fields)

    def _parts(
        self, view: View, header: dict[str, Any], pack: Callable[[bytes], bytes] = bytes
    ) -> Iterator[bytes]:
        """Yields the framed parts of a snapshot: the header, and then each attribute with an empty part after it."""
        yield framed(ENCODE(header | {"attributes": list(view.fields)}))
        for name, value in view.fields.items():
            is_left_out = name in header.get("left_out", ())
            for part in [LEFT_OUT] if is_left_out else map(pack, encoded(value, view)):
                yield framed(part)
                yield b""  # lets the server do other work
            yield framed(b"")

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replaces the state. Attributes that the snapshot does not have get their initial values.

        Raises MachineFailed if the snapshot is damaged, or if its types are not those of the class.
        """
        stored = self._stored
        restored = type(stored.object)()
        store_loans(vars(restored), self._local.definition.shapes)
        try:
            quarantined = without_filling(partial(self._read, unframed(chunks), restored))
        except PackingFailed as error:
            raise MachineFailed(
                f"{error}. If the class has changed, first start this server with the earlier code and only_read=True "
                "(python -m pydoc paxos_rsm.objects.Packing)"
            ) from None
        except (TypeError, ValueError, LookupError, RecursionError) as error:
            raise self._snapshot_mismatch(error) from None
        stored.replace(restored)
        stored.quarantine.slots = quarantined
        stored.check_timers(scheduled.call for scheduled in vars(stored.object)[TIMERS].values())
        stored.check_members()

    def _snapshot_mismatch(self, error: Exception) -> MachineFailed:
        cause = f"{type(error).__name__}: {str(error)[:200]}"
        return MachineFailed(f"the snapshot does not have the state of this {self._local.name}: {cause}")

    def _read(self, parts: Iterator[bytes], restored: Replicated) -> dict[str, int]:
        """Reads a snapshot into a new object, and switches to its form. Returns ``Quarantine.slots``."""
        stored = self._stored
        packing, state = self._local.definition.packing, vars(restored)
        journal: Journal = state["_journal"]
        header: dict[str, Any] = msgspec.msgpack.decode(next(parts, b""), type=dict[str, Any])
        if "form" in header:
            form = msgspec.convert(header["form"], Form)
            stored.activate(form.version, form, int(header["number"]))
        else:
            stored.activate(int(header["version"]))
        stored.has_strict_notice = "strict" in header
        stored.must_jump = "must_jump" in header
        header |= header.get("quarantine", {})
        stored.parts = msgspec.convert(header.get("parts", []), list[EffectPart])
        stored.quarantine.missed = msgspec.convert(header.get("missed", {}), dict[str, list[list[Patch]]])
        if stored.form.content is None:
            self._local.check_lacking(set(header["attributes"]) - stored.form.shapes.keys())
        elif stored.form.has_effects:
            stored.state_version = msgspec.convert(header["state_version"], StateVersion)
            if dropped := set(header["lacking"]) - stored.form.lacking:
                raise MachineFailed(
                    f"the snapshot is of a server that has retired {min(dropped).decode()} of {self._local.name} "
                    f"and dropped its data. Finish that deployment, or replace this member {MANUAL}"
                )
        stored.rules.configure(journal)
        shapes = stored.form.shapes
        left_out: dict[str, bytes] = dict(header.get("left_out", {}))
        for name in shapes.keys() - header["attributes"]:
            state[name] = stored.rules.adopted(name, self._local.definition, journal, state[name])
        for name in header["attributes"]:
            content = iter(partial(next, parts, b""), b"")  # the parts up to the next empty one
            if name in shapes and name not in left_out:
                state[name] = shapes[name].read(map(packing.unpack, content), journal)
            for _ in content:  # skips an attribute that was not read
                pass
        for _ in parts:
            pass
        journal.time_ms, journal.checksum = header["time_ms"], header["checksum"]
        journal.events_resume_at = header.get("events_resume_at", 0)
        journal.armed = list(state[TIMERS])
        journal.lock()
        compute = self._with_constants(packing.compute)
        state |= {
            name: shapes[name].read(compute(name, shapes[name], restored, expected), journal)
            for name, expected in left_out.items()
            if name in shapes
        }
        return msgspec.convert(header.get("slots", {}), dict[str, int])

    def digest(self) -> bytes:
        """Returns a hash of the state, 16 bytes."""
        digest = blake2b(self._stored.quarantine.for_digest(), digest_size=16)
        for part in self._parts(self._view(), {}):
            digest.update(part)
        return digest.digest()

    def _with_constants(self, function: Callable[..., T]) -> Callable[..., T]:
        """Wraps a function so that it sees the logged values of the class constants, as commands do."""
        return with_constants(self._local.definition.cls, self._stored.rules.constants, function)


def framed(part: bytes) -> bytes:
    """Puts the length of a part before it."""
    return len(part).to_bytes(LENGTH_BYTES, "big") + part


def unframed(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Yields the parts that :func:`framed` has marked, however the stream was cut into chunks."""
    buffer = b""
    for chunk in chunks:
        buffer += chunk
        at = 0
        while len(buffer) >= (start := at + LENGTH_BYTES):
            end = start + int.from_bytes(buffer[at:start], "big")
            if end > len(buffer):
                break
            yield buffer[start:end]
            at = end
        buffer = buffer[at:]
