"""Takes the ticket machine of the guide through a full stop and a gated upgrade."""

from contextlib import closing

import pytest

from paxos_rsm.testing import PortHolder
from tests.integration.manual.members import Operator
from tests.integration.waiting import eventually
from tests.manual import blocks

pytestmark = pytest.mark.manual

VERSIONED = blocks("docs/machines/raw.md")[0]
*GATE, ACCEPTED = blocks("docs/reference/raw-machines.md")
PLAIN = (
    VERSIONED.text.replace("SimpleVersionedMachine", "SimpleMachine")
    .replace("[self.cluster_version, self.time_ms, ", "[0, 0, ")
    .replace("self.cluster_version, self.time_ms, ", "_, _, ")
)
"""An earlier class without versions, whose dump the guide's class accepts."""


@pytest.mark.timeout(300)
def test_a_full_stop_and_a_gate(tmp_path):
    code = tmp_path / VERSIONED.file
    code.write_text(PLAIN)
    with (
        PortHolder() as holder,
        closing(Operator(tmp_path, holder.take_row(6)[0], "tickets:Tickets")) as shop,
    ):
        everyone = list(shop.lines)
        shop.start_members(*everyone)
        shop.wait_for_members()
        assert "ticket 1" in shop.type("paxos-rsm submit ann")

        eventually(shop.has_equal_states, "equal states")
        shop.stop_members(*everyone)
        code.write_text(VERSIONED.text)
        shop.start_members(*everyone)
        shop.wait_for_members()

        shop.apply(GATE, [code])
        for name in everyone:
            assert "error" in shop.type("paxos-rsm submit 'ann lee'")
            shop.upgrade(name)
        eventually(
            lambda: shop.type("paxos-rsm submit 1") and "version: 2" in shop.run("paxos-rsm status")[1],
            "rise",
        )
        shop.console(ACCEPTED.text)
        eventually(shop.has_equal_states, "equal states")
