"""Takes the ticket machine of the first guide through a full stop and a gated upgrade."""

from contextlib import closing

import pytest

from paxos_rsm.testing import PortHolder, simulate
from tests.integration.manual.members import Operator
from tests.integration.waiting import eventually
from tests.manual import blocks

pytestmark = pytest.mark.manual

VERSIONED, *GATE, ACCEPTED = blocks("docs/build/upgrading-without-a-pause.md", begin="## Raw state machines")


@pytest.mark.timeout(300)
def test_a_full_stop_and_a_gate(tmp_path):
    code = tmp_path / VERSIONED.file
    code.write_text(blocks("docs/build/state-machines.md")[0].text)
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


def test_the_versioned_class_passes_the_simulator():
    exec(VERSIONED.text, names := {})
    simulate(names["Tickets"], lambda rnd: rnd.choice([b"ann", b"1"]), seeds=1, events=200, hash_seeds=())
