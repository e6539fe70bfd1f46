"""Takes the bank through the versions of the guide to changed code."""

from contextlib import closing

import pytest

from paxos_rsm.testing import PortHolder
from tests.integration.manual.members import Operator
from tests.integration.services.bank import FILES, copy_example
from tests.integration.waiting import eventually
from tests.manual import ROOT, all_blocks
from tests.support.protos import generate

pytestmark = pytest.mark.manual

PAUSE_PAGE = "docs/build/changing-code.md"


class BankOperator(Operator):
    def __init__(self, folder, port):
        super().__init__(folder, port, "bank:Bank")
        copy_example(folder)

    def edit(self, *diffs):
        """Applies the diffs, and generates the modules."""
        self.apply(diffs, [self.folder / name for name in FILES])
        generate(self.folder)


@pytest.mark.timeout(600)
def test_an_upgrade_with_a_pause_and_the_way_back(tmp_path):
    *changes, trial, calls, warning = all_blocks((ROOT / PAUSE_PAGE).read_text("utf-8"))
    with PortHolder() as holder, closing(BankOperator(tmp_path, holder.take_row(6)[0])) as bank:
        bank.environment["PAXOS_RSM_PAUSE_TIMEOUT_MS"] = "600000"
        bank.edit()
        bank.start_members(*bank.lines)
        bank.wait_for_members()
        bank.type("paxos-rsm call Bank Deposit name=ann cents=500", "paxos-rsm call Bank Deposit cents=5")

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
