"""Opens the data directory of the server n1."""

from contextlib import closing

from paxos_rsm.config import ServerConfig
from tests.unit.slot_log.datadir import helpers

CONFIG = ServerConfig(name="n1")


def opened(files, **changes):
    """Opens the data directory, as a context manager."""
    ids = {"cluster_id": CONFIG.cluster_id, "member_id": CONFIG.member_id}
    return closing(helpers.opened(files, "/data", repair=True, **ids, **changes))
