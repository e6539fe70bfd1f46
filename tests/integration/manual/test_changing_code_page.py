"""Takes the bank through the versions of its page."""

from contextlib import closing

import pytest

from paxos_rsm.testing import PortHolder
from tests.integration.manual.members import Operator
from tests.integration.services.bank import FILES, copy_example
from tests.integration.terminal import typed
from tests.integration.waiting import eventually
from tests.manual import ROOT, all_blocks, blocks

pytestmark = pytest.mark.manual

PAGE = "docs/build/changing-code.md"
ALL_BLOCKS = all_blocks((ROOT / PAGE).read_text("utf-8"))
REPLAYS, PAUSE_WARNING = (each.text for each in ALL_BLOCKS if each.language == "text")


class BankOperator(Operator):
    def __init__(self, folder, port):
        super().__init__(folder, port, "bank:Bank")
        copy_example(folder)

    def edit(self, *diffs):
        """Applies the diffs, and generates the modules."""
        self.apply(diffs, [self.folder / name for name in FILES])
        self.shell(ALL_BLOCKS[1].text)


@pytest.mark.timeout(600)
def test_a_gated_fix_a_removed_field_and_a_full_stop(tmp_path):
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

        retiring, dropped, *deleting, paid = blocks(PAGE, begin="## Remove a field", end="## Change anything")
        for version, diffs, calls in ((3, [retiring], dropped), (4, deleting, paid)):
            bank.edit(*diffs)
            bank.upgrade(*everyone)
            bank.wait_for_text(f"Cluster version: {version}")
            bank.console(calls.text)

        *changes, calls = blocks(PAGE, begin="## Change anything")
        eventually(bank.has_equal_states, "equal states")
        bank.stop_members(*everyone)
        earlier = {name: (tmp_path / name).read_text() for name in FILES}
        bank.edit(*changes)
        bank.start_members("n1", "n2")
        warning = PAUSE_WARNING.strip()
        bank.wait_for_text(warning)
        assert warning in " ".join(bank.run("paxos-rsm doctor")[1].split())
        assert '"cents": "50"' in bank.type("paxos-rsm call Bank GetAccount name=bob")

        bank.stop_members("n1", "n2")  # goes back during the pause
        for name, text in earlier.items():
            (tmp_path / name).write_text(text)
        bank.edit()
        bank.start_members(*everyone)
        bank.wait_for_members()
        assert '"cents": "1"' in bank.type("paxos-rsm call Bank Deposit 'name= ' cents=1")

        eventually(bank.has_equal_states, "equal states")
        bank.stop_members(*everyone)
        bank.edit(*changes)
        bank.start_members(*everyone)
        bank.wait_for_members()
        bank.console(calls.text)
        eventually(bank.has_equal_states, "equal states")
