"""Type checkers and linters accept the services of the manual, with the setting that docs/services/state.md gives."""

import os
import re
import subprocess
import sys
from itertools import count

import pytest

from tests.manual import ROOT, RUN_BY, all_blocks
from tests.support.forms import long_only
from tools.gen_protos import run_protoc

GUIDE = "docs/services/state.md"


@pytest.fixture
def services(tmp_path):
    """Saves each version of each service under its own name, and the protos. Returns the names by page."""
    names, numbers = {}, count()
    for page in RUN_BY:
        for block in all_blocks((ROOT / page).read_text("utf-8")):
            if block.file.endswith(".proto"):
                (tmp_path / block.file).write_text(block.text)
            elif block.file and "(ServiceMachine, " in block.text:
                name = block.file.replace(".py", f"_{next(numbers)}.py")
                (tmp_path / name).write_text(block.text)
                names.setdefault(page, []).append(name)
    assert {"README.md", GUIDE, "docs/services/write.md"} <= names.keys()
    return names


def check(folder, *command):
    """Runs outside the checkout, so that its settings do not count."""
    environment = os.environ | {"PYTHONPATH": str(ROOT)}
    done = subprocess.run(
        [sys.executable, "-m", *command], cwd=folder, env=environment, capture_output=True, text=True
    )
    assert done.returncode == 0, done.stdout + done.stderr


def test_the_default_rules_of_ruff_need_one_setting(services, tmp_path):
    (rule,) = re.findall(r"ruff's rule `(\w+)`", (ROOT / GUIDE).read_text("utf-8"))
    (tmp_path / "ruff.toml").write_text(f'lint.ignore = ["{rule}"]')
    for proto in list(
        tmp_path.glob("*.proto")
    ):  # ruff sorts imports by whether a module is the project's own
        (tmp_path / f"{proto.stem}_pb2.py").touch()
        (tmp_path / f"{proto.stem}_pb2_grpc.py").touch()
    check(tmp_path, "ruff", "check", *(name for names in services.values() for name in names))


@pytest.mark.nightly_long_form
@long_only  # as in `make check`, the first run installs the generators
def test_strict_mypy_accepts_them(services, tmp_path):
    for proto in list(tmp_path.glob("*.proto")):  # one by one, because they reuse the names of messages
        run_protoc(tmp_path, [proto.name], tmp_path)
    check(tmp_path, "mypy", "--strict", *services.pop(GUIDE))
    others = [name for names in services.values() for name in names]
    check(tmp_path, "mypy", "--strict", "--allow-untyped-defs", *others)
