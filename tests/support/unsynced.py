"""Looks at the unsynced data of ``MemoryFiles``, and loses a chosen part of it."""

from paxos_rsm.testing.engine.memory import _prefix, _sectors


def unsynced_bytes(files, path):
    return sum(len(data) for _, data in files._file(path).unsynced)


def crash_keeping(files, path, keep):
    """Simulates a power failure that loses all unsynced data, except for a part of that of one file.

    ``keep`` is the number of its first unsynced bytes that survive, or selects the surviving sectors by number.
    """
    chosen = files._file(path)
    kept = _prefix(chosen.unsynced, keep) if isinstance(keep, int) else _sectors(chosen.unsynced, keep)
    chosen.lose_power(kept, keeps_size=True)
    for inode in files._names.values():
        if inode is not chosen:
            inode.lose_power((), keeps_size=False)
    files._restart()
