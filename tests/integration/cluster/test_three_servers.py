"""The basic promises, across three spawned servers: commands at any server, a killed leader, a restart."""

import asyncio
from contextlib import ExitStack

import pytest

from tests.integration.clients import check_written, client_at, writer
from tests.integration.load import Load
from tests.integration.transports import on_both_transports
from tests.integration.waiting import eventually, same_state

pytestmark = [pytest.mark.fast, on_both_transports]


def test_a_write_at_any_server_is_visible_at_all_servers_at_once(cluster):
    with ExitStack() as stack:
        clients = [stack.enter_context(client_at(server.endpoint)) for server in cluster]
        for version, client in enumerate(clients * 4, 1):
            client.put("turn", b"%d" % version)
            found = [reader.get("turn") for reader in clients]
            assert [(each.value, each.version) for each in found] == [(b"%d" % version, version)] * 3


def test_a_killed_leader_is_replaced_and_catches_up_after_its_restart(cluster):
    old = cluster[cluster.wait_for_leader()]
    with Load(writer("everywhere", cluster.endpoints)) as load:
        load.wait_for(20, "everywhere")
        old.kill()
        assert cluster.wait_for_leader() != old.name
        load.wait_for(20, "everywhere")
    old.start()
    asyncio.run(check_written(old.endpoint, {"everywhere": load.of("everywhere")}))
    eventually(lambda: same_state(cluster), "equal states")
