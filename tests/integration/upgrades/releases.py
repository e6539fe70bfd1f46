"""Runs servers of an earlier release."""

from paxos_rsm.testing.local.cluster import server_command
from tests.compatibility.record import unpack_package
from tests.integration.waiting import status_now

RELEASE_VERSION = "a release"
"""The version that its servers report here."""


def unpack_release(release, folder):
    """Writes the package of a release to ``folder``, with the version that :func:`is_older` looks for."""
    unpack_package(release, folder)
    with (folder / "paxos_rsm" / "_version.py").open("a") as version:
        version.write(f"__version__ = {RELEASE_VERSION!r}\n")
    return folder


def run_from(server, folder):
    """Makes a server run the package in ``folder`` from its next start on. The other servers are forked."""
    server._command = server_command()
    # Python must not search the working directory first, because it has this version.
    server.environment |= {"PYTHONPATH": str(folder), "PYTHONSAFEPATH": "1"}


def is_older(server):
    """Whether the running process is of the release."""
    return status_now(server).version == RELEASE_VERSION
