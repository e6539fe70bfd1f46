"""Dump, edit, delete, deploy, load: how an operator changes the types of an object on real servers."""

import json

import pytest

from tests.integration.command_line import ask, printed
from tests.integration.waiting import same_state

SOURCE = """
from dataclasses import dataclass
from paxos_rsm import Replicated, command, query

@dataclass
class Item:
    qty: int

class Shop(Replicated):
    shelf: dict[str, Item]
    code: int = 7

    @command
    def add(self, name: str, count: int) -> None:
        self.shelf[name] = Item(count)

    @query
    def total(self) -> int:
        return sum(item.qty for item in self.shelf.values())
"""


@pytest.mark.slow
@pytest.mark.parametrize("is_rolling", [True, False], ids=["one at a time", "all killed"])
def test_a_field_is_renamed_a_type_changed_and_a_folder_removed(new_cluster, tmp_path, is_rolling):
    module = tmp_path / "shop.py"
    module.write_text(SOURCE)
    cluster = new_cluster(
        objects={"shop": "shop:Shop", "gone/": "shop:Shop", "kept": "paxos_rsm.recipes:Counter"},
        environment={"PYTHONPATH": str(tmp_path), "PYTHONDONTWRITEBYTECODE": "1"},
    )
    cluster.start()

    def paxos_rsm(*arguments):
        return printed(cluster, "--command-timeout", "60s", *arguments)

    # Dumps the shop, and deletes both objects.
    for name in ("shop", "gone/a"):
        paxos_rsm("call", name, "add", "bolt", "500")
    file = tmp_path / "shop.json"
    file.write_bytes(dump := paxos_rsm("object", "dump", "shop"))
    paxos_rsm("object", "delete", "gone/", "--all")
    paxos_rsm("object", "delete", "shop")

    # Deploys the changed class, without the folder.
    if not is_rolling:
        cluster.kill()
    module.write_text(SOURCE.replace("qty", "quantity").replace("int = 7", "str = ''"))
    for server in cluster:
        server.flags = [each.replace("gone/=shop:Shop,", "") for each in server.flags]
        if is_rolling:
            server.restart(kill=True)
            cluster.wait_for_leader(everyone=True)
            paxos_rsm("call", "kept", "add", "1")
    cluster.start()

    # The old dump does not fit the new class. The edited one does.
    assert (
        b"state.code" in ask(cluster, "--command-timeout", "60s", "object", "load", "shop", str(file)).stderr
    )
    document = json.loads(dump.replace(b"qty", b"quantity"))
    document["state"]["code"] = "007"
    file.write_text(json.dumps(document))
    paxos_rsm("object", "load", "shop", str(file))
    assert paxos_rsm("call", "shop", "total") == b"500\n"
    assert json.loads(paxos_rsm("object", "dump", "shop")) == document
    assert b"no object" in ask(cluster, "object", "dump", "gone/").stderr
    cluster.wait_until(lambda: same_state(cluster), "the same state on all servers")
    assert not any("level=error" in log for log in cluster.logs().values())
