"""A store keeps the gap that a restore with an earlier release has left in its revisions."""

import pytest

from paxos_rsm.errors import Compacted
from tests.compatibility.record_gap import GAP_ARCHIVE, record_gap
from tests.compatibility.stores import contents
from tests.integration.clients import client_at
from tests.integration.command_line import restore
from tests.integration.upgrades.archives import archives
from tests.integration.upgrades.older_clusters import started

data = archives(GAP_ARCHIVE, record_gap)

LOST_REVISION = 1000


def check_store(cluster, description):
    with client_at(*cluster.endpoints) as client:
        assert list(contents(client)) == description.read_text().splitlines()
        changed = client.get("key/2")
        assert changed.create_revision < LOST_REVISION < 10**15 < changed.mod_revision
        with pytest.raises(Compacted), client.watch("key/2", start_revision=LOST_REVISION) as watch:
            next(iter(watch))
        assert client.put("new", "value").revision == client.get("last").mod_revision + 1


@pytest.mark.parametrize("source", ["log", "snapshot"])
def test_a_store_opens_with_the_same_revisions(new_cluster, data, source):
    check_store(started(new_cluster(1, directory=data / source)), data / f"{source}.txt")


def test_a_backup_is_restored_with_the_same_revisions(new_cluster, data):
    cluster = new_cluster(1)
    restore(cluster, cluster["n1"], data / "backup", "--bump-revision", "0")
    cluster.start()
    check_store(cluster, data / "snapshot.txt")
