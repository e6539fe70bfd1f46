"""Lays out the snapshot of a service. The layout is a permanent format::

    MAGIC
    length     8 bytes, big-endian: the size of the head
    head       a ServiceSnapshot: the cluster's version, the logged time, the terms, the seed and the receipts
    dump       the user's state, as a StateCodec has written it

The digest of a service is the hash of these bytes.
"""

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from hashlib import blake2b
from io import BytesIO
from itertools import chain
from typing import Any, TypeVar

from paxos_rsm.errors import MachineFailed
from paxos_rsm.machines.base import RAISED_IN, Position, require_known_version
from paxos_rsm.machines.seeds import SecretSeed
from paxos_rsm.machines.slices import Slices, cut
from paxos_rsm.machines.upgrade import FORMAT
from paxos_rsm.machines.version_floor import FIRST_VERSION
from paxos_rsm.services.machine.context import uuids_of
from paxos_rsm.services.machine.deadlines import ServiceDeadlines
from paxos_rsm.services.machine.local_state import LocalState
from paxos_rsm.services.machine.loss_check import refuse_loss
from paxos_rsm.services.machine.receipts import Receipts
from paxos_rsm.services.machine.service import UsersService
from paxos_rsm.services.machine.sources import LoggedSources
from paxos_rsm.services.machine.steps import Steps
from paxos_rsm.services.machine.upgrades import Upgrades
from paxos_rsm.services.state.codec import DeclaredCodec, StateCodec
from paxos_rsm.util.protobuf import DECODE_ERRORS
from paxos_rsm.util.running import RUNNING, run_as
from paxos_rsm.v1.servicer_pb2 import ServiceSnapshot

T = TypeVar("T")

MAGIC = b"paxos_rsm service\n"
LENGTH_BYTES = 8
DIGEST_BYTES = 16
FOREIGN = "a raw state machine wrote this data. Start that machine, or use a new data directory"


class Snapshots:
    """Takes and restores the snapshots of one machine.

    Invariant: a snapshot has the state at the call of :meth:`take`, even if commands run before its slices are read.
    """

    def __init__(
        self,
        codec: StateCodec,
        upgrades: Upgrades,
        receipts: Receipts,
        local: LocalState,
        sources: LoggedSources,
        steps: Steps,
        deadlines: ServiceDeadlines,
    ) -> None:
        self._codec = codec
        self._upgrades = upgrades
        self._receipts = receipts
        self._local = local
        self._sources = sources
        self._steps = steps
        self._deadlines = deadlines
        self.holds_tasks = False
        """Only ``snapshot restore`` changes it. It is replicated, so later members and backups have it too."""

    def take(self, machine: UsersService) -> Iterator[bytes]:
        child = self._local.dumper.start(partial(self._dump, machine))
        if child is None:
            return cut(self._pieces(machine))
        pieces = chain(self._before_dump(machine), child)
        return Slices(cut(pieces), child.close, child.wait)

    def digest(self, machine: UsersService) -> bytes:
        return _hash_of(self._pieces(machine))

    def restore(self, machine: UsersService, chunks: Iterable[bytes]) -> None:
        """Replaces the whole state. Raises MachineFailed if this code cannot continue from the snapshot."""
        head, dump = split_snapshot(chunks)

        # 1. Take over the head.
        machine.cluster_version = head.cluster_version
        machine.time_ms = head.time_ms
        self._receipts.replace(head.receipts)
        self._sources.seed = SecretSeed(head.seed)
        self._sources.last_us = head.last_us
        self._deadlines.retry_ms = head.deadline_retry_ms
        self.holds_tasks = head.holds_tasks
        self._local.deadline_frames.forget_position()
        self._steps.begin_after_load(None)

        # 2. Check the code before it runs. The wrong code may fail in `load`, with a less helpful error.
        require_known_version(machine)
        self._upgrades.restore(machine, head.terms, dump)
        terms = self._upgrades.terms

        # 3. Load the user's state.
        if isinstance(self._codec, DeclaredCodec):
            self._load_declared(machine, dump)
            if terms is None and machine.oldest_compatible_version > FIRST_VERSION:
                # Only this version tells the next snapshot's reader that the state has been migrated.
                machine.cluster_version = max(machine.cluster_version, machine.oldest_compatible_version)
        else:
            self._load_hand_written(machine, dump)

        # 4. New code arms no timer yet. A broken deadline must stop it now, while the earlier code can return.
        if self._upgrades.are_too_old:
            _try_next_deadline(machine)

    def _load_hand_written(self, machine: UsersService, dump: bytes) -> None:
        upgrades, watch = self._upgrades, self._local.load_watch
        is_older_dump = 0 < upgrades.version < machine.code_version
        if upgrades.are_too_old:  # all members load the paused state, so they can get the same values
            self._run_conversion(machine, partial(self.load, machine, dump))
        else:
            with watch.loading(is_older_dump=is_older_dump):
                run_as((machine, watch.uuids()), self.load, machine, dump)
        require_known_version(machine)  # `load` may have set cluster_version

        own_dump = partial(self._own_dump, machine)
        if upgrades.are_too_old and not is_older_dump:
            refuse_loss(dump, own_dump, machine.code_version)
        else:
            self._local.loss_check.after_load(dump, own_dump, may_rename=upgrades.are_too_old)

    def _load_declared(self, machine: UsersService, dump: bytes) -> None:
        """Like :meth:`load`. If new code converts the dump, it also notes the result, which the members compare."""
        converted = dump

        def run(conversion: Callable[[], bytes]) -> bytes:
            nonlocal converted
            converted = self._run_conversion(machine, conversion)
            return converted

        is_compared = self._upgrades.are_too_old and self._upgrades.has_peers()
        self._codec.load(machine, dump, self._version_of_dump(machine), run, is_compared)
        if converted is dump:
            self._steps.begin_after_load(dump)  # so the first command need not wait for a dump
        elif self._upgrades.are_too_old:
            self._upgrades.note_conversion(source=_hash_of([dump]), result=_hash_of([converted]))

    def load(self, machine: UsersService, dump: bytes) -> None:
        """Replaces the user's state with a dump that was made under the machine's present version."""
        self._codec.load(
            machine, dump, self._version_of_dump(machine), partial(self._run_conversion, machine)
        )
        is_in_step = RUNNING.step is not None  # then it is a change like any other, which an undo repeats
        if not is_in_step:
            self._steps.begin_after_load(None)

    def _version_of_dump(self, machine: UsersService) -> int:
        terms = self._upgrades.terms
        return max(machine.cluster_version, FIRST_VERSION) if terms is None else terms.code_version

    def _run_conversion(self, machine: UsersService, conversion: Callable[[], T]) -> T:
        """Gives a migration its values. All members migrate the same state, with the same time and seed."""
        uuids = uuids_of(self._sources.seed, b"migrate", Position(0, 0), machine.time_ms)
        terms = self._upgrades.terms
        terms_format = FORMAT if terms is None else terms.format
        run = partial(self._sources.run_conversion, machine.time_ms, terms_format, conversion)
        return run_as((machine, uuids), run)

    def _pieces(self, machine: UsersService) -> Iterator[bytes]:
        """Captures a whole snapshot in this process."""
        return chain(self._before_dump(machine), [self._dump(machine)])

    def _before_dump(self, machine: UsersService) -> Iterator[bytes]:
        """Captures the magic, the length and the head. The receipts are encoded only when they are read."""
        head = ServiceSnapshot(
            cluster_version=machine.cluster_version,
            time_ms=machine.time_ms,
            terms=self._upgrades.stored(),
            seed=self._sources.seed,
            last_us=self._sources.last_us,
            deadline_retry_ms=self._deadlines.retry_ms,
            holds_tasks=self.holds_tasks,
        )
        receipts_bytes, receipts = self._receipts.encoded()
        length = (head.ByteSize() + receipts_bytes).to_bytes(LENGTH_BYTES)
        return chain([MAGIC, length, head.SerializeToString()], receipts)  # protobuf merges the messages

    def _dump(self, machine: UsersService) -> bytes:
        if self._upgrades.old_dump is not None:
            return self._upgrades.old_dump
        return self._own_dump(machine)

    def _own_dump(self, machine: UsersService) -> bytes:
        return run_as((machine, None), self._codec.dump, machine)


def snapshot_of_dump(dump: bytes, version: int, time_ms: int, seed: bytes = b"") -> list[bytes]:
    """Returns a snapshot that has only a dump, as if ``version`` had made it before any terms were logged."""
    return join_snapshot(ServiceSnapshot(cluster_version=version, time_ms=time_ms, seed=seed), dump)


def join_snapshot(head: ServiceSnapshot, dump: bytes) -> list[bytes]:
    """The reverse of :func:`split_snapshot`."""
    return [MAGIC, head.ByteSize().to_bytes(LENGTH_BYTES), head.SerializeToString(), dump]


def _try_next_deadline(machine: Any) -> None:
    try:
        run_as((machine, None), machine.next_deadline_ms)
    except Exception as error:
        vars(error)[RAISED_IN] = "next_deadline_ms"
        raise


def _hash_of(pieces: Iterable[bytes]) -> bytes:
    digest = blake2b(digest_size=DIGEST_BYTES)
    for piece in pieces:
        digest.update(piece)
    return digest.digest()


def split_snapshot(chunks: Iterable[bytes]) -> tuple[ServiceSnapshot, bytes]:
    """Returns the head and the dump of a snapshot. Raises MachineFailed if it is not that of a service."""
    data = BytesIO(b"".join(chunks))
    if data.read(len(MAGIC)) != MAGIC:
        raise MachineFailed(FOREIGN)
    head_bytes = int.from_bytes(data.read(LENGTH_BYTES))
    try:
        head = ServiceSnapshot.FromString(data.read(head_bytes))
    except (*DECODE_ERRORS, OverflowError):
        raise MachineFailed("the snapshot of the service has a damaged head. Use another copy") from None
    return head, data.read()
