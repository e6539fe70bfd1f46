"""A declared state that a release has stored loads, migrates, and continues from the middle of a pause."""

import shutil

import pytest

from tests.compatibility.declared.museum import VERSION_1, VERSION_2, call
from tests.compatibility.declared.record import (
    DECLARED_ARCHIVE,
    PAUSED_ARCHIVE,
    dump_of,
    record_declared,
    record_paused,
)
from tests.integration.upgrades.archives import archives
from tests.integration.upgrades.older_clusters import restored, started
from tests.integration.waiting import eventually, same_state

declared = archives(DECLARED_ARCHIVE, record_declared)
paused = archives(PAUSED_ARCHIVE, record_paused)

DEPLOYED = "tests.compatibility.declared.deployed:Museum"
MACHINES = {"version-1": VERSION_1, "migrated": DEPLOYED, "version-2": VERSION_2}
GUESTS = {
    "version-1": ["ann 5 euros", "bob 5 euros", "eve 5 euros"],
    "migrated": ["ann 500 cents", "bob 500 cents", "eve 750 cents"],
    "version-2": ["ann 500 cents", "bob 500 cents", "cat 750 cents", "dan 750 cents", "eve 750 cents"],
}
"""The response to a further visit, for each recorded state."""


@pytest.fixture
def start(new_cluster, tmp_path):
    def start_on(source, machine):
        """Starts a cluster from a backup, or on a copy of data directories."""
        if source.is_file():
            return restored(new_cluster(1, machine=machine), source)
        copy = shutil.copytree(source, tmp_path / "data")
        return started(new_cluster(len(list(copy.glob("n?"))), directory=copy, machine=machine))

    return start_on


def check_state(cluster, data, state):
    """Compares each member's whole state with the recorded one, and executes a command."""
    recorded = (data / f"{state}.txt").read_text().splitlines()
    for server in cluster:
        assert call(server.endpoint, "Describe") == recorded
    assert call(cluster.endpoints, "Visit", "eve") == GUESTS[state]
    eventually(lambda: same_state(cluster), "equal states")


@pytest.mark.parametrize("suffix", ["", ".db"], ids=["directory", "backup"])
@pytest.mark.parametrize("state", ["version-1", "version-2"])
def test_a_state_loads_and_is_dumped_to_the_same_bytes(start, declared, state, suffix):
    cluster = start(declared / f"{state}{suffix}", MACHINES[state])
    assert dump_of(cluster) == (declared / f"{state}.json").read_bytes()
    check_state(cluster, declared, state)


@pytest.mark.parametrize("source", ["stopped", "version-1.db"], ids=["directory", "backup"])
def test_a_migration_gives_the_same_values_ids_and_time(start, declared, source):
    check_state(start(declared / source, DEPLOYED), declared, "migrated")


def test_a_migration_keeps_the_attributes_that_it_does_not_touch(declared):
    def exhibits(state):
        lines = (declared / f"{state}.txt").read_text().splitlines()
        return [
            line for line in lines if line.startswith(("scalars", "containers", "records", "vases", "shared"))
        ]

    assert exhibits("version-1") == exhibits("migrated") == exhibits("version-2") != []


@pytest.mark.parametrize("source", ["paused", "paused.db"], ids=["directories", "backup"])
@pytest.mark.parametrize("state", ["migrated", "version-1"], ids=["new code finishes", "old code resumes"])
def test_a_pause_ends(start, paused, source, state):
    check_state(start(paused / source, MACHINES[state]), paused, state)
