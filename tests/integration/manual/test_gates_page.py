"""Takes the bank through a gate and a retired field, without a pause."""

import shutil
from contextlib import closing

import pytest

from paxos_rsm.testing import PortHolder
from tests.integration.manual.members import Operator
from tests.integration.terminal import typed
from tests.integration.waiting import eventually
from tests.manual import ROOT, blocks
from tests.support.protos import generate

pytestmark = pytest.mark.manual

VERSIONS, GATE, REFUSAL, REPLAYS, RETIRING = blocks("docs/reference/changed-code.md")
DEPOSIT = GATE.text.splitlines(keepends=True)[0][1:]
NOTE_FIELD = " string note = 9;"
NOTE_CHECK = '        if request.note:\n            context.abort(grpc.StatusCode.ABORTED, "a note")\n'
NOTED_DEPOSIT = "paxos-rsm call Bank Deposit name=bob cents=30 note=rent"


def replace(file, old, new):
    text = file.read_text()
    assert old in text
    file.write_text(text.replace(old, new))


def upgrade_all(bank, version):
    bank.upgrade(*bank.lines)
    bank.wait_for_text(f"Cluster version: {version}")


@pytest.mark.timeout(600)
def test_a_gate_and_a_retired_field(tmp_path):
    shutil.copytree(ROOT / "examples/bank", tmp_path, dirs_exist_ok=True)
    code, proto = tmp_path / "bank.py", tmp_path / "bank.proto"
    replace(proto, "message DepositRequest {", "message DepositRequest {" + NOTE_FIELD)
    replace(code, DEPOSIT, DEPOSIT + NOTE_CHECK)
    generate(tmp_path)
    with PortHolder() as holder, closing(Operator(tmp_path, holder.take_row(6)[0], "bank:Bank")) as bank:
        bank.start_members(*bank.lines)
        bank.wait_for_members()
        bank.wait_for_text("Cluster version: 2")
        bank.type("paxos-rsm call Bank Deposit name=ann cents=500", *typed(REFUSAL.text))

        eventually(bank.has_equal_states, "equal states")
        with_old_code, with_new_code = (
            typed(each.strip()) for each in REPLAYS.text.split("# install the new code")
        )
        bank.type(*with_old_code)
        assert "Digest" in (tmp_path / "old.txt").read_text().splitlines()[-1]
        bank.apply([VERSIONS, GATE], [code])
        assert [("Warning" in line) for line in bank.changed_lines(with_new_code)] == [True]

        gated = code.read_text()
        replace(code, "self.cluster_version >= 3 and ", "")
        changed = bank.changed_lines(with_new_code)
        assert any("the amount is 0" in line for line in changed)
        assert "Digest" in changed[-1]
        code.write_text(gated)

        bank.upgrade("n1", "n2")
        assert '"cents": "500"' in bank.type(*typed(REFUSAL.text))
        bank.upgrade("n3")
        bank.wait_for_text("Cluster version: 3")
        bank.console(REFUSAL.text)

        assert "a note" in bank.run(NOTED_DEPOSIT)[1]
        bank.apply([RETIRING], [code])
        upgrade_all(bank, 4)
        assert '"cents": "30"' in bank.type(NOTED_DEPOSIT)

        replace(proto, NOTE_FIELD, " reserved 9;")
        replace(code, NOTE_CHECK, "")
        replace(code, '    retired_names = ["bank.DepositRequest.note"]\n', "")
        replace(code, "code_version = 4", "code_version = 5")
        replace(code, "oldest_compatible_version = 3", "oldest_compatible_version = 4")
        generate(tmp_path)
        upgrade_all(bank, 5)
        assert '"cents": "50"' in bank.type("paxos-rsm call Bank Deposit name=bob cents=20")
