"""A program whose servers are away logs two lines, however long that takes and whatever it tries."""

import logging

from paxos_rsm import AsyncClient
from paxos_rsm.client.transport.outage import Outage, log
from paxos_rsm.net.failures import NO_LOGIN


async def test_one_line_when_no_server_can_be_reached_and_one_when_it_works_again(caplog):
    caplog.set_level(logging.WARNING, log.name)  # commands that ran in this process have changed it
    async with AsyncClient("a:1,b:1") as kv:
        rings = [kv._core.session.ring, kv._core.watches.ring, kv._core.waiting.ring]
        for _ in range(2):
            for ring in rings:
                ring.failed("refused")
        assert caplog.messages == [], "each server may fail once"
        for ring in rings * 3:
            ring.failed("refused")
        [said] = caplog.messages
        assert said.startswith("no server can be reached; trying ")
        assert said.endswith(" until one works. The last error: refused")
        for ring in rings:
            ring.succeeded()
        assert caplog.messages[1:] == [f"a server can be reached again: {rings[0].current}"]


def test_a_refused_login_is_not_reported_as_an_unreachable_server(caplog):
    caplog.set_level(logging.WARNING, log.name)
    Outage().begin(["a:1"], f"a:1: INVALID_ARGUMENT: {NO_LOGIN} 'ann'")
    [said] = caplog.messages
    assert "refused" in said
    assert "reached" not in said
