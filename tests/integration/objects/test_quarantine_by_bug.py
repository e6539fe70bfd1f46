"""Servers that replay their logs with a bug in the application's code lose no acknowledged call."""

import pytest

from paxos_rsm.errors import CommandFailed
from tests.compatibility.effect_log.record import reach_next_digest
from tests.integration.clients import DEADLINE_S, TIMEOUT
from tests.integration.command_line import printed
from tests.integration.waiting import eventually, same_state
from tests.unit.objects.machine.buggy_class import BUG, Sales


@pytest.mark.parametrize("size", [1, 3])
def test_a_dump_has_all_calls_once_the_bug_is_fixed(new_cluster, tmp_path, size):
    cluster = new_cluster(size, objects={"sales": Sales})
    cluster.start()
    client = cluster.client(timeout_s=DEADLINE_S)
    sales = client.object(Sales, "sales")
    assert [sales.add(name) for name in "abc"] == [1, 2, 3]

    cluster.kill()
    for server in cluster:
        server.environment[BUG] = "b"
    cluster.start()
    with pytest.raises(CommandFailed, match="quarantined"):
        sales.add("refused")
    client.put("store", "runs")
    printed(cluster, "snapshot", "take", *TIMEOUT)

    for server in cluster:
        del server.environment[BUG]
        server.restart(kill=True)
        cluster.wait_for_leader(DEADLINE_S, everyone=True)
        reach_next_digest(client)
    (file := tmp_path / "sales.json").write_bytes(printed(cluster, "object", "dump", "sales", *TIMEOUT))
    printed(cluster, "object", "load", "sales", str(file), *TIMEOUT)
    assert (sales.add("d"), sales.names()) == (4, list("abcd"))
    eventually(lambda: same_state(cluster), "equal states")
    assert not any("different digest" in log for log in cluster.logs().values())
