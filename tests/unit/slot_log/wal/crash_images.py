"""Simulates a power failure before every change of the disk.

A story is what a server does to its data directory: votes, snapshots created and fetched, compactions, restarts.
Before every call that changes the disk (write, sync, creation, rename, removal, sync of a directory), several copies
of the disk lose their power in the ways of memory.py.

A copy must start, with every acknowledged write, the promise, and a prefix of the other writes. It must have the
snapshots that were taken, and the log must continue the newest one. Then it must accept new writes. Some copies lose
their power again during the start. Equal copies are checked once.

:func:`damaged` flips bits instead. A start then either refuses and names the file, or reports everything that is
lost. ``paxos-rsm verify`` comes to the same result.
"""

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import cache
from random import Random

from paxos_rsm.errors import IdentityMismatch, LogDamaged, SnapshotDamaged, StorageError
from paxos_rsm.paxos.ready import Write, WriteCompacted, WriteDecided, WriteDecidedThrough, WritePromise
from paxos_rsm.paxos.types import Ballot, Batch, Noop
from paxos_rsm.slot_log.datadir import snapshot_files
from paxos_rsm.slot_log.datadir.directory import DataDirectory
from paxos_rsm.slot_log.datadir.verify import DirectoryVerdict, verify
from paxos_rsm.slot_log.wal.base import Recovered
from paxos_rsm.testing.engine.memory import CrashMode, MemoryFiles, PowerLost
from tests.unit.slot_log.datadir.helpers import (
    PATH,
    accepted,
    copied,
    opened,
    replayed,
    snapshot_bytes,
    snapshot_meta,
    snapshot_missing,
    state,
    take,
)
from tests.unit.slot_log.datadir.version_1 import WRITES, version_1

FETCHED = 60
_CHANGES = {"pwrite", "fdatasync", "create", "rename", "remove", "mkdir", "sync_directory"}


class WatchedFiles(MemoryFiles):
    """A disk that calls ``before`` before each change.

    If ``forgets`` returns true for a sync (a call and its path), the sync does nothing. This is a planted bug that
    the checks must find.
    """

    before: Callable[[], None] = staticmethod(lambda: None)
    forgets: Callable[[str, str], bool] = staticmethod(lambda call, path: False)

    def step(self, call):
        if call in _CHANGES:
            self.before()
        super().step(call)

    def open(self, path):
        return self._watched(super().open(path), path)

    def create(self, path, size):
        return self._watched(super().create(path, size), path)

    def sync_directory(self, path):
        if not self.forgets("sync_directory", path):
            super().sync_directory(path)

    def _watched(self, file, path):
        if self.forgets("fdatasync", path):
            file.fdatasync = lambda: None
        return file


@dataclass
class Story:
    """The expected content of a directory: the acknowledged state, and the writes since."""

    files: WatchedFiles
    acknowledged: Recovered = field(default_factory=Recovered)
    pending: list[Write] = field(default_factory=list)
    acknowledgements: int = 0
    snapshot: int = 0
    """Slot of the newest finished snapshot."""
    boots: int = 0
    incarnation: int = 0
    directory: DataDirectory | None = None

    def start(self):
        self.directory = opened(self.files, repair=True)
        self._acknowledge()
        identity = self.directory.identity
        self.boots, self.incarnation = identity.boot_count, identity.incarnation
        return self.directory

    def write(self, *writes, sync=True):
        self.pending += writes
        self.directory.log.append(writes)
        if sync:
            self.directory.log.sync()
            self._acknowledge()

    def take(self, slot):
        take(self.directory.snapshots, slot)
        self.snapshot = slot

    def stop(self):
        self.directory.close()
        self._acknowledge()

    def _acknowledge(self):
        for write in self.pending:
            self.acknowledged.apply(write)
        self.pending = []
        self.acknowledgements += 1


# ---- stories -------------------------------------------------------------------------------------------------


def a_life(story):
    """Plays a first start, votes, snapshots, compactions, a stop, a kill, a fetch, and a promise without votes."""
    rng = Random(5)

    def votes(first, last, round_):
        for slot in range(first, last + 1):
            story.write(accepted(slot, rng.randbytes(rng.choice((40, 700, 2500))), round_=round_))
            story.write(WriteDecidedThrough(slot), sync=slot % 3 == 0)

    directory = story.start()
    story.write(WritePromise(Ballot(1, 7)))
    votes(1, 9, 1)
    story.take(7)
    story.write(WriteCompacted(5))
    votes(10, 14, 2)
    story.write(WritePromise(Ballot(4, 9)), accepted(15, round_=5), WriteDecidedThrough(14), sync=False)
    story.take(14)
    story.write(WriteCompacted(14), accepted(16, round_=5))
    story.stop()
    directory = story.start()
    votes(15, 22, 5)
    writer = directory.snapshots.begin(snapshot_meta(20))
    writer.write(b"never finished")
    writer.abort()
    story.take(21)
    story.write(WriteCompacted(19), accepted(64, round_=6))
    directory.snapshots.mark_damaged(14)
    story.files.kill()
    directory = story.start()
    data = snapshot_bytes(FETCHED)
    for _ in range(2):
        fetch = directory.snapshots.fetch(FETCHED, len(data))
        for _ in range(4):
            fetch.write(fetch.offset, data[fetch.offset : fetch.offset + 400])
        fetch.close()
    fetch = directory.snapshots.fetch(FETCHED, len(data))
    fetch.write(fetch.offset, data[fetch.offset :])
    fetch.finish()
    story.snapshot = FETCHED
    story.write(WriteCompacted(FETCHED), WriteDecided(61, Noop()), WriteDecidedThrough(61))
    votes(62, 66, 7)
    story.write(WriteDecided(67, Noop()), sync=False)
    story.write(WritePromise(Ballot(8, 9)))
    # These records have no ballot, so the promise is only in segments that will be dropped.
    for slot in range(68, 76):
        story.write(WriteDecided(slot, Batch(rng.randbytes(2900))), sync=slot % 3 == 0)
    story.write(WriteDecidedThrough(74))
    story.take(74)
    story.write(WriteCompacted(74), WriteDecided(76, Noop()))
    story.stop()


def an_upgrade(story):
    """Starts a directory of format 1 and continues in format 2."""
    story.acknowledged = replayed(WRITES)
    story.start()
    story.write(accepted(5, round_=6))
    story.write(WriteDecided(4, accepted(4, b"abc" * 2000).entry), WriteDecidedThrough(5))
    story.take(4)
    story.write(WriteCompacted(4))
    story.stop()
    story.start()
    story.write(accepted(6, bytes(9000), round_=6), accepted(7, bytes(9000), round_=6))
    story.stop()


def beginnings():
    """Yields each story and its first disk."""
    yield a_life, WatchedFiles()
    files = WatchedFiles()
    vars(files).update(vars(version_1(PATH).clone()))
    yield an_upgrade, files


# ---- images --------------------------------------------------------------------------------------------------


@cache
def changes():
    """Returns the number of changes in all stories."""
    count = Counter()
    for play, files in beginnings():
        files.before = lambda: count.update(["change"])
        play(Story(files))
    return count.total()


def check_all(images=1, forgets=WatchedFiles.forgets):
    """Checks at least this many copies, equally many before each change.

    ``forgets`` plants a bug (see :class:`WatchedFiles`).
    """
    outcomes = Counter()
    checked = set()
    number = 0
    for play, files in beginnings():
        story = Story(files)

        def check(story=story, name=play.__name__):
            nonlocal number
            number += 1
            for at in range(-(-images // changes())):
                mode = list(CrashMode)[at % len(CrashMode)]
                rng = Random(number * 1_000_003 + at)
                try:
                    outcomes[_check(story.files.clone(), story, rng, mode, checked)] += 1
                except BaseException as error:
                    story.files.before = lambda: None
                    error.add_note(f"{name}, before change {number}, image {at} ({mode.value})")
                    raise

        files.forgets, files.before = forgets, check
        play(story)
    return outcomes


def _check(files, story, rng, mode, checked):
    files.crash(rng, mode)
    outcome = "started"
    if rng.random() < 0.3:
        files.power_off_after(rng.randrange(30))
        try:
            opened(files, repair=True)
        except PowerLost:
            files.crash(rng, mode)
            outcome = "started at the second try"
        files.power_off_after(None)
        files.kill()
    content = tuple((name, bytes(inode.cached)) for name, inode in sorted(files._names.items()))
    # Writes since the last acknowledgement may or may not be there, so they do not matter here.
    if (image := hash((content, story.acknowledgements, story.snapshot, story.boots))) in checked:
        return outcome
    checked.add(image)
    directory = opened(files, repair=rng.random() < 0.5, draw_bits=Random(2).getrandbits)
    _check_log(directory, story)
    _check_snapshots(directory, story)
    assert directory.identity.boot_count > story.boots
    assert not story.boots or directory.identity.incarnation == story.incarnation
    assert not any(path.endswith(".snapshot.new") for path in files.paths(PATH))
    if rng.random() < 0.3:
        _go_on(files, directory)
    return outcome


def _check_log(directory, story):
    newest = directory.snapshots.newest()
    expected = copied(story.acknowledged)
    for write in (None, *story.pending):
        if write is not None:
            expected.apply(write)
        possible = copied(expected)
        if newest is not None and newest.slot > expected.decided_through:
            possible.apply(WriteCompacted(newest.slot))
        if possible == directory.recovered:
            return
    raise AssertionError(f"recovered {directory.recovered}; acknowledged was {story.acknowledged}")


def _check_snapshots(directory, story):
    assert not snapshot_missing(directory), "a gap between the snapshot and the log"
    assert not directory.snapshots.damaged
    infos = directory.snapshots.infos()
    assert len(infos) <= snapshot_files.KEPT
    assert story.snapshot <= max((info.slot for info in infos), default=0), "a finished snapshot is gone"
    for info in infos:
        meta, slices = directory.snapshots.read(info.slot)
        assert meta == snapshot_meta(info.slot)
        assert list(slices) == state(info.slot)


def _go_on(files, directory):
    """Completes the fetch and writes more. Everything must survive a power failure."""
    newest = directory.snapshots.newest()
    if newest is not None and newest.slot > FETCHED:
        return
    data = snapshot_bytes(FETCHED)
    fetch = directory.snapshots.fetch(FETCHED, len(data))
    fetch.write(fetch.offset, data[fetch.offset :])
    fetch.finish()
    recovered = directory.recovered
    more = [accepted(90, round_=9), WriteCompacted(FETCHED), WriteDecided(95, Noop())]
    directory.log.append(more)
    directory.log.sync()
    files.crash(Random(1), CrashMode.DROP)
    for write in more:
        recovered.apply(write)
    directory = opened(files, repair=True)
    assert directory.recovered == recovered
    assert list(directory.snapshots.read(FETCHED)[1]) == state(FETCHED)


# ---- damage --------------------------------------------------------------------------------------------------


def damaged(images):
    """Flips one bit in any file of a used directory, this many times, and checks the start."""
    outcomes = Counter()
    disks = []
    for play, files in beginnings():
        moments = []
        files.before = lambda files=files, moments=moments: moments.append(files.clone())
        play(Story(files))
        disks += files.clone(), moments[len(moments) * 3 // 4]
    bases = [(disk, opened(disk.clone(), repair=True).recovered) for disk in disks]
    for number in range(images):
        rng = Random(number)
        base, whole = rng.choice(bases)
        files = base.clone()
        path = rng.choice(
            [path for path in files.paths(PATH) if not path.endswith(("LOCK", ".new", ".damaged"))]
        )
        size = len(files.read(path).rstrip(b"\0")) + 8
        files.flip(path, rng.randrange(size) * 8 + rng.randrange(8))
        try:
            outcomes[_check_damaged(whole, files, path)] += 1
        except BaseException as error:
            error.add_note(f"damaged image {number}, {path}")
            raise
    return outcomes


def _check_damaged(whole, files, path):
    report = verify(files, PATH)
    assert report.verdict is DirectoryVerdict.INTACT or report.first_problem is not None
    try:
        directory = opened(files, repair=True)
    except (LogDamaged, IdentityMismatch) as error:
        _names(error, path)
        refusal = str(error)
        assert report.verdict is DirectoryVerdict.REFUSED
        assert refusal in report.meaning
        return "refused"
    except StorageError as error:
        raise AssertionError(f"refused for a wrong reason: {error}") from error
    found = directory.recovered
    assert found.promised == whole.promised == report.promised
    assert found.unreadable == set(report.unreadable)
    if not directory.snapshots.damaged:
        assert (found.decided_through, found.compacted_through) == (
            whole.decided_through,
            whole.compacted_through,
        )
    for slot, held in whole.slots.items():
        assert slot in found.unreadable or found.slots.get(slot) == held
    outcome = "marked unreadable" if found.unreadable else "started"
    for info in directory.snapshots.infos():
        try:
            assert list(directory.snapshots.read(info.slot)[1]) == state(info.slot)
        except SnapshotDamaged as error:
            _names(error, path)
            directory.snapshots.mark_damaged(info.slot)
            outcome = "snapshot damaged"
    if directory.snapshots.damaged:
        _names(directory.snapshots.damaged[0], path)
        outcome = "snapshot damaged"
    assert report.verdict is (
        DirectoryVerdict.INTACT if outcome == "started" else DirectoryVerdict.REPAIRABLE
    )
    return outcome


def _names(error, path):
    assert path in str(error)
    assert ". " in str(error), "it does not say what to do"
