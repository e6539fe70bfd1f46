"""The bank example under ``mypy --strict``. ``make check`` leaves it out, because its stubs are not committed."""

import os
import re
import shutil
import subprocess
import sys

import pytest

from tests.manual import ROOT
from tests.support.forms import long_only
from tools.gen_protos import run_protoc

EXAMPLE = ROOT / "examples" / "bank"
MISTAKES = """
import grpc
from bank import Bank
from bank_pb2 import Account, DepositRequest
from paxos_rsm.grpcio import ServiceContext, new_uuid, no_side_effects

class WrongBank(Bank):
    @no_side_effects
    def Deposit(self, request: DepositRequest, context: ServiceContext) -> Account:
        context.set_code(grpc.StatusCode.NOT_FOUND)
        context.set_code("NOT_FOUND")  # arg-type
        context.set_trailing_metadata([("cents", request.cents)])  # list-item
        context.checkpoint()  # call-arg
        context.peer()  # attr-defined
        return Account(name=new_uuid(context))  # arg-type
"""
"""Each comment names the error that mypy must report for its line."""


@pytest.mark.nightly_long_form
@long_only  # as in `make check`, the first run installs the generators
def test_mypy_accepts_the_bank_and_finds_wrong_uses_of_the_context(tmp_path):
    run_protoc(EXAMPLE, ["bank.proto"], tmp_path)
    shutil.copytree(EXAMPLE, tmp_path, dirs_exist_ok=True)
    (tmp_path / "mistakes.py").write_text(MISTAKES)

    def mypy(name):
        """Runs outside the checkout, whose settings ignore errors in the example."""
        command, environment = [sys.executable, "-m", "mypy", "--strict", name], {"PYTHONPATH": str(ROOT)}
        return subprocess.run(
            command, cwd=tmp_path, env=os.environ | environment, capture_output=True, text=True
        )

    done = mypy("bank.py")
    assert done.returncode == 0, done.stdout + done.stderr
    output = mypy("mistakes.py").stdout
    lines = enumerate(MISTAKES.splitlines(), 1)
    expected = [(f"mistakes.py:{number}", line.partition("# ")[2]) for number, line in lines if "# " in line]
    assert re.findall(r"^(\S+): error: .*\[([\w-]+)\]$", output, re.MULTILINE) == expected, output
