"""A data directory of format 1, written by the last version with that format.

The server stopped cleanly once and was then killed. The log has two segments of 16 KiB. :data:`WRITES` is the content
of its records, ``version_1.zip`` has the files, and :func:`version_1` returns the disk.
"""

from pathlib import Path
from zipfile import ZipFile

from paxos_rsm.paxos.ready import WriteAccepted, WriteDecided, WriteDecidedThrough, WritePromise
from paxos_rsm.paxos.types import Ballot, Batch, Noop
from paxos_rsm.testing.engine.memory import MemoryFiles

WRITES = [
    WritePromise(Ballot(2, 7)),
    WriteAccepted(1, Ballot(2, 7), Batch(b"first")),
    WriteAccepted(2, Ballot(2, 7), Batch(b"z" * 5000 + bytes(600))),
    WriteDecided(3, Noop()),
    WriteDecidedThrough(2),
    WriteAccepted(4, Ballot(3, 9), Batch(b"abc" * 2000)),
    WriteDecidedThrough(3),
    WritePromise(Ballot(5, 9)),
]
"""The writes of member 11, named n1, of cluster 1."""


def version_1(path):
    """Returns a disk with that directory at ``path``, which is a single name."""
    files = MemoryFiles()
    files.mkdir(path)
    files.mkdir(f"{path}/log")
    with ZipFile(Path(__file__).with_suffix(".zip")) as archive:
        for name in archive.namelist():
            data = archive.read(name)
            file = files.create(f"{path}/{name}", len(data))
            file.pwrite(data, 0)
            file.fdatasync()
    for directory in ("/", path, f"{path}/log"):
        files.sync_directory(directory)
    return files
