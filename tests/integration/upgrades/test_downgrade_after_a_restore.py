"""A restored store with events goes back to the previous release, by the steps in docs/operate/members.md#go-back."""

import os
import runpy

import pytest

from tests.integration.clients import DEADLINE_S, client_at
from tests.integration.command_line import printed, restore
from tests.integration.upgrades.releases import is_older, run_from
from tests.integration.waiting import eventually, make_leader, same_state

pytestmark = pytest.mark.upgrade

PAPER = """
from paxos_rsm import Replicated, command
from paxos_rsm.objects import Events

class Paper(Replicated):
    news: Events[str] = Events()

    @command
    def publish(self, text: str) -> int:
        self.news.send(text)
        return self.news.position
"""


def test_a_restored_store_goes_back_once_its_gap_is_removed(new_cluster, older, tmp_path):
    (tmp_path / "paper.py").write_text(PAPER)
    paper_class = runpy.run_path(str(tmp_path / "paper.py"))["Paper"]
    cluster = new_cluster(objects={"paper": "paper:Paper"})
    for server in cluster:
        server.environment |= {"PYTHONPATH": str(tmp_path)}
    cluster.start(timeout_s=DEADLINE_S)
    with client_at(*cluster.endpoints) as kv:
        kv.put("saved", "1")
        kv.object(paper_class, "paper").publish("saved")
    printed(cluster, "snapshot", "save", str(tmp_path / "backup.db"))
    for server in cluster:
        server.kill()
        server.wipe()
        restore(cluster, server, tmp_path / "backup.db")
    cluster.start(timeout_s=DEADLINE_S)

    with client_at(*cluster.endpoints) as kv:
        paper = kv.object(paper_class, "paper")
        position = paper.publish("after the restore")
        assert kv.put("written", "2").revision > 2**32
        printed(cluster, "compaction", str(kv.get("written").mod_revision))
        eventually(lambda: same_state(cluster), "equal states")
        printed(cluster, "snapshot", "take")

        for server in cluster:
            assert server.terminate(DEADLINE_S) == 0
            run_from(server, f"{older}{os.pathsep}{tmp_path}")
            cluster.start(timeout_s=DEADLINE_S)
            make_leader(kv, server)
            position += 1
            assert paper.publish(server.name) == position
            eventually(lambda: same_state(cluster), "equal states")
        assert all(map(is_older, cluster))
        assert kv.get("saved").text == "1"
