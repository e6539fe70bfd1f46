"""Data directories that the settings must detect."""

from paxos_rsm.slot_log.datadir.identity import Identity, write_identity
from paxos_rsm.slot_log.wal.files import RealFiles


def put_data(directory, name="default"):
    """Creates a data directory with the identity of a member."""
    directory.mkdir()
    write_identity(RealFiles(), str(directory), Identity(1, 2, name, 3))
