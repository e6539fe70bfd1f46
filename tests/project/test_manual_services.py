"""Type checkers and linters accept the services of the manual, with the setting that docs/services/state.md gives."""

import os
import re
import subprocess
import sys

import pytest

from tests.manual import ROOT, RUN_BY, all_blocks
from tests.support.forms import long_only
from tools.gen_protos import run_protoc

GUIDE = "docs/services/state.md"


@pytest.fixture
def services(tmp_path):
    """Saves each version of each service in a folder with its proto, by default the bank's. Returns the files."""
    bank_proto = (ROOT / "examples/bank/bank.proto").read_text("utf-8")
    files, pages = [], set()
    for page in RUN_BY:
        found = all_blocks((ROOT / page).read_text("utf-8"))
        protos = {each.file: each.text for each in found if each.file.endswith(".proto")}
        for block in found:
            if block.file and "(ServiceMachine, " in block.text:
                folder = tmp_path / str(len(files))
                folder.mkdir()
                for name, text in {"bank.proto": bank_proto, **protos, block.file: block.text}.items():
                    (folder / name).write_text(text)
                files.append(folder / block.file)
                pages.add(page)
    assert {GUIDE, "docs/services/write.md"} <= pages
    return files


def check(folder, *command):
    """Runs outside the checkout, so that its settings do not count."""
    environment = os.environ | {"PYTHONPATH": str(ROOT)}
    done = subprocess.run(
        [sys.executable, "-m", *command], cwd=folder, env=environment, capture_output=True, text=True
    )
    assert done.returncode == 0, done.stdout + done.stderr


def test_the_default_rules_of_ruff_need_one_setting(services):
    (rule,) = re.findall(r"ruff's rule `(\w+)`", (ROOT / GUIDE).read_text("utf-8"))
    for file in services:
        # Ruff sorts imports by whether a module is the project's own.
        for proto in list(file.parent.glob("*.proto")):
            (file.parent / f"{proto.stem}_pb2.py").touch()
            (file.parent / f"{proto.stem}_pb2_grpc.py").touch()
        check(file.parent, "ruff", "check", f"--ignore={rule}", file.name)


@pytest.mark.nightly_long_form
@long_only  # as in `make check`, the first run installs the generators
def test_strict_mypy_accepts_them(services, tmp_path):
    """test_bank_types.py checks the finished bank, whose methods must have annotations."""
    for file in services:
        run_protoc(file.parent, [each.name for each in file.parent.glob("*.proto")], file.parent)
        check(
            file.parent,
            "mypy",
            "--strict",
            "--allow-untyped-defs",
            f"--cache-dir={tmp_path}/cache",
            file.name,
        )
