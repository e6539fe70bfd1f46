"""Takes the bank through the versions of the two pages on changed code."""

from contextlib import closing

import pytest

from paxos_rsm.testing import PortHolder
from tests.integration.manual.members import Operator
from tests.integration.services.bank import FILES, copy_example
from tests.integration.terminal import typed
from tests.integration.waiting import eventually
from tests.manual import ROOT, all_blocks, blocks

pytestmark = pytest.mark.manual

PAUSE_PAGE = "docs/build/changing-code.md"
PAGE = "docs/build/upgrading-without-a-pause.md"
ALL_BLOCKS = all_blocks((ROOT / PAGE).read_text("utf-8"))
(REPLAYS,) = (each.text for each in ALL_BLOCKS if each.language == "text")


class BankOperator(Operator):
    def __init__(self, folder, port):
        super().__init__(folder, port, "bank:Bank")
        copy_example(folder)

    def edit(self, *diffs):
        """Applies the diffs, and generates the modules."""
        self.apply(diffs, [self.folder / name for name in FILES])
        self.shell(ALL_BLOCKS[1].text)


@pytest.mark.timeout(600)
def test_a_gated_fix_and_a_removed_field(tmp_path):
    with PortHolder() as holder, closing(BankOperator(tmp_path, holder.take_row(6)[0])) as bank:
        everyone = list(bank.lines)
        bank.edit()
        bank.start_members(*everyone)
        bank.wait_for_members()
        bank.console(ALL_BLOCKS[4].text)

        *fix, refused = blocks(PAGE, begin="## Fix a command", end="## Remove a field")
        eventually(bank.has_equal_states, "equal states")
        with_old_code, with_new_code = (
            typed(each.strip()) for each in REPLAYS.split("# install the new code")
        )
        bank.type(*with_old_code)
        assert "Digest" in (tmp_path / "old.txt").read_text().splitlines()[-1]
        bank.edit(*fix)
        assert [("Warning" in line) for line in bank.changed_lines(with_new_code)] == [True]
        gated = (tmp_path / "bank.py").read_text()
        (tmp_path / "bank.py").write_text(gated.replace("self.cluster_version >= 2 and ", ""))
        changed = bank.changed_lines(with_new_code)
        assert (any("the name is empty" in line for line in changed), "Digest" in changed[-1]) == (True, True)
        (tmp_path / "bank.py").write_text(gated)

        bank.upgrade("n1", "n2")
        assert '"cents": "10"' in bank.type(*typed(refused.text))
        bank.upgrade("n3")
        bank.wait_for_text("Cluster version: 2")
        bank.console(refused.text)

        retiring, dropped, *deleting, paid = blocks(
            PAGE, begin="## Remove a field", end="## Raw state machines"
        )
        for version, diffs, calls in ((3, [retiring], dropped), (4, deleting, paid)):
            bank.edit(*diffs)
            bank.upgrade(*everyone)
            bank.wait_for_text(f"Cluster version: {version}")
            bank.console(calls.text)


@pytest.mark.timeout(600)
def test_an_upgrade_with_a_pause_and_the_way_back(tmp_path):
    *changes, trial, calls, warning = all_blocks((ROOT / PAUSE_PAGE).read_text("utf-8"))
    with PortHolder() as holder, closing(BankOperator(tmp_path, holder.take_row(6)[0])) as bank:
        bank.environment["PAXOS_RSM_PAUSE_TIMEOUT_MS"] = "600000"
        bank.edit()
        bank.start_members(*bank.lines)
        bank.wait_for_members()
        bank.console(ALL_BLOCKS[4].text)

        earlier = (tmp_path / "bank.py").read_text()
        bank.edit(*changes)
        later = (tmp_path / "bank.py").read_text()
        bank.upgrade("n1")
        bank.wait_for_text("commands wait")
        (tmp_path / "bank.py").write_text(earlier)
        bank.upgrade("n1")
        assert '"cents": "6"' in bank.type("paxos-rsm call Bank Deposit cents=1")

        (tmp_path / "bank.py").write_text(later)
        bank.console(trial.text)
        bank.upgrade("n1", "n2")
        bank.wait_for_text(warning.text.strip())
        assert warning.text.strip() in " ".join(bank.run("paxos-rsm doctor")[1].split())
        assert '"cents": "500"' in bank.type("paxos-rsm call Bank GetAccount name=ann")
        bank.upgrade("n3")
        bank.console(calls.text)
        eventually(bank.has_equal_states, "equal states")
