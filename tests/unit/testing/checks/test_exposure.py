"""The checks of a server whose files were deleted."""

from paxos_rsm.testing.engine.disk import DATA_DIRECTORY
from tests.unit.testing.protocol_sim.helpers import answered, broken, busy_follower


def test_a_vote_into_a_deleted_file_is_found():
    """The server is made to believe that its files exist, so it keeps voting."""
    simulation, server = busy_follower()
    server.expose().stops_votes = True
    server.files.delete(f"{DATA_DIRECTORY}/log")
    server.files.exists = lambda path: True
    with broken("4", "votes after its files were deleted"):
        answered(simulation, simulation.clients[0], 20)


def test_files_that_are_still_missing_at_the_end_of_the_exposure_are_reported():
    _, server = busy_follower()
    server.expose()
    server.files.delete(f"{DATA_DIRECTORY}/identity")
    with broken("4", "the log or the identity is missing"):
        server.end_exposure()
