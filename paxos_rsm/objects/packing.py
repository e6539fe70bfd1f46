"""Lets the author of a class make its snapshots smaller than the default format.

Each use is checked against a hash of the default format. So a mistake of the author cannot change the state.
"""

from collections.abc import Callable, Iterable, Mapping
from hashlib import blake2b
from traceback import extract_tb
from typing import Any

from paxos_rsm.errors import MachineFailed
from paxos_rsm.objects.codec.node import NotAgreed
from paxos_rsm.objects.state.journal import Journal
from paxos_rsm.objects.state.shapes import Shape
from paxos_rsm.objects.state.stack import retry_on_overflow
from paxos_rsm.objects.state.value_caches import without_filling


class PackingFailed(MachineFailed):
    """A function of a packing is missing or wrong."""


PACKED, LEFT_OUT = b"\0", b"\1"
"""First bytes of packed parts, and the part that stands for an attribute that was left out.

Parts in the default format are lists, which begin with other bytes. So servers without packings refuse these.
"""
HASH_BYTES = 8


class Packing:
    """Makes the snapshots of a class smaller. Declare it in the class, under any name.

    ::

        class Market(Replicated):
            prices: dict[str, int]
            ranking: list[tuple[int, str]]

            def ranked(self) -> list[tuple[int, str]]:
                return sorted((price, item) for item, price in self.prices.items())

            packing = Packing(zlib.compress, zlib.decompress, computed={"ranking": ranked})

    The server checks that it can restore what it writes. If it cannot, it logs an error and writes the default format.
    Recomputation blocks the server at every snapshot, so keep it shorter than the election timeout. A packing has no
    effect in a folder.

    Before you remove or change a packing, or change the type of a computed attribute:

    1. Deploy the old packing with ``only_read=True`` to all servers.
    2. Call one of the object's commands. Then run ``paxos-rsm snapshot take`` with all servers in ``--endpoints``.

    :param pack: encodes a part of a snapshot, which has up to 256 elements of a collection.
    :param unpack: reverses ``pack``. Neither function may keep state between parts.
    :param computed: attributes to omit, each with a function that recomputes it. The functions must be deterministic,
    and may use any attribute that is not omitted.
    :param since: the version of the class that introduces this packing. Snapshots use the default format until all
    servers have that version.
    :param only_read: if true, packed snapshots are still read, but new ones use the default format. Set it before you
    remove the functions.
    """

    def __init__(
        self,
        pack: Callable[[bytes], bytes] | None = None,
        unpack: Callable[[bytes], bytes] | None = None,
        *,
        computed: Mapping[str, Callable[[Any], object]] | None = None,
        since: int = 1,
        only_read: bool = False,
    ) -> None:
        self._pack = pack
        self._unpack = unpack
        self.computed = dict(computed or {})
        self.since = since
        self.only_read = only_read
        self.title = ""
        """Where the packing is declared, for use in messages."""

    def pack(self, part: bytes) -> bytes:
        """Packs a part that is in the default format. Raises PackingFailed if the result could not be restored."""
        if self._pack is None:
            return part
        packed: bytes = PACKED + _hash([part]) + self._run(self._pack, part, _joined)
        self.unpack(packed)
        return packed

    def unpack(self, part: bytes) -> bytes:
        """Reverses :meth:`pack`. Raises PackingFailed if the result differs from the part that was packed."""
        if not part.startswith(PACKED):
            return part
        if self._unpack is None:
            raise self._missing("unpack")
        unpacked: bytes = self._run(self._unpack, part[1 + HASH_BYTES :], _joined)
        if _hash([unpacked]) != part[1 : 1 + HASH_BYTES]:
            raise PackingFailed(f"{self.title}: {_name(self._unpack)} does not return what was packed")
        return unpacked

    def leave_out(
        self, replicated: Any, shapes: Mapping[str, Shape], names: Iterable[str] | None = None
    ) -> dict[str, bytes]:
        """Checks that the computed attributes can be omitted from a snapshot, and returns the hash of each.

        Raises PackingFailed if recomputing an attribute does not give its current value. ``names`` lists the attributes
        that all servers can compute. The default is all that this class can compute.
        """
        state = vars(replicated)
        journal: Journal = state["_journal"]
        names = sorted(self.computed if names is None else names)
        hashes = {name: _hash(shapes[name].parts(state[name])) for name in names}
        if hashes:
            # Runs the functions on a new object, as a restore does: without cached values, and with the same random
            # numbers.
            others = type(replicated)()
            vars(others).update({name: state[name] for name in shapes if name not in hashes})
            others_journal: Journal = vars(others)["_journal"]
            others_journal.time_ms = journal.time_ms
            others_journal.store_like(journal)
            others_journal.lock()
            for name, expected in hashes.items():
                self.compute(name, shapes[name], others, expected)
        return hashes

    def compute(self, name: str, shape: Shape, others: Any, expected: bytes) -> list[bytes]:
        """Recomputes the omitted attribute ``name``, and returns its snapshot parts in the default format.

        ``others`` is an object that has the remaining attributes. Raises PackingFailed unless the result has the hash
        ``expected``.
        """
        if name not in self.computed:
            raise self._missing(f"function that computes {name}")
        journal, scratch = vars(others)["_journal"], Journal()
        scratch.store_like(journal)
        value = self._run(self.computed[name], others, lambda value: shape.store(value, scratch))
        parts = shape.parts(value)
        if _hash(parts) != expected:
            raise PackingFailed(
                f"{self.title}: {_name(self.computed[name])} does not return the {name} that the commands have made, "
                "in the same order"
            )
        return parts

    def _missing(self, what: str) -> PackingFailed:
        return PackingFailed(f"{self.title} has no {what}, which the snapshot needs; declare it again")

    def _run(self, function: Callable[[Any], Any], argument: Any, then: Callable[[Any], Any]) -> Any:
        """Returns ``then(function(argument))``, where ``function`` is user code.

        Turns exceptions into PackingFailed.
        """
        try:
            return retry_on_overflow(without_filling, lambda: then(function(argument)))
        except MemoryError:
            raise
        except (Exception, NotAgreed) as caught:
            error = caught
        where = extract_tb(error.__traceback__, limit=-1)[-1]
        detail = f": {error}" if isinstance(error, TypeError) else ""  # others may contain values
        raise PackingFailed(
            f"{self.title}: {_name(function)} raised {type(error).__name__}{detail} at "
            f"{where.filename}:{where.lineno}"
        )


def _name(function: Callable[..., Any]) -> str:
    return getattr(function, "__qualname__", repr(function))


def _joined(result: Any) -> bytes:
    return b"".join([result])  # refuses what is not bytes


def _hash(parts: Iterable[bytes]) -> bytes:
    digest = blake2b(digest_size=HASH_BYTES)
    for part in parts:
        digest.update(part)
    return digest.digest()
