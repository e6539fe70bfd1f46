"""Lets a test cluster of one start at once."""

from contextlib import suppress
from pathlib import Path

from paxos_rsm.slot_log.datadir.new_cluster import NEW_CLUSTER_NAME


def permit_founding(directory: Path) -> None:
    """Creates a data directory whose server need not listen for a running cluster. Leaves an existing one alone."""
    with suppress(OSError):  # the server reports an unusable directory
        directory.mkdir(0o700, parents=True)
        (directory / NEW_CLUSTER_NAME).touch(0o600)
