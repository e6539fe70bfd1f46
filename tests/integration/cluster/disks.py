"""Reads the data directory of a stopped server without changing it."""

from paxos_rsm.errors import PaxosRsmError
from paxos_rsm.slot_log.datadir.identity import read_identity
from paxos_rsm.slot_log.wal.files import RealFiles
from paxos_rsm.slot_log.wal.recovery import read_log


def identity_on_disk(server):
    identity = read_identity(RealFiles(), str(server.data_dir))
    if identity is None:
        raise PaxosRsmError(f"{server.data_dir} has no identity")
    return identity


def log_directory(server):
    return server.data_dir / "log"


def log_on_disk(server):
    """Returns the state that the server would recover from its log now."""
    found = read_log(RealFiles(), str(log_directory(server)), identity_on_disk(server).incarnation)
    if found is None:
        raise PaxosRsmError(f"{log_directory(server)} has no log")
    return found[0]


def segments_of(server):
    """Returns the files of its log, in order."""
    return sorted(log_directory(server).glob("*.log"))
