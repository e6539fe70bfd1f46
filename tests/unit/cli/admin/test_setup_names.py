"""``paxos-rsm setup --cluster``, and wheels that a pattern would turn into machines."""

import re
import subprocess
from pathlib import Path
from zipfile import ZipFile

import pytest

from tests.manual import ROOT
from tests.unit.cli.helpers import refused, run

OLD, NEW = "shop-1.0-py3-none-any.whl", "shop-1.1-py3-none-any.whl"


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def set_up(line, **more):
    result = run("setup", *line.split(), **more)
    assert result.exit_code == 0, result.output
    return result.stdout


def test_an_unnamed_cluster_gets_the_shipped_files():
    set_up("db1=127.0.0.1")
    for name in ("db1/paxos-rsm.service", "backup/paxos-rsm-backup.service", "prometheus/prometheus.yml"):
        assert (
            Path("paxos", name).read_bytes() == (ROOT / "paxos_rsm/cli/deploy" / Path(name).name).read_bytes()
        )
    assert "cluster" not in Path("paxos/setup.json").read_text()
    assert "QUOTA" not in Path("paxos/db1/paxos-rsm.default").read_text()


def test_a_named_cluster_shares_only_the_alerts():
    said = set_up("db1=127.0.0.1 --cluster keys")
    said += set_up("db2=127.0.0.2", env={"PAXOS_RSM_SETUP_CLUSTER": "keys"})
    assert re.findall(r"paxos-rsm(?!-keys| setup --cluster keys)|paxos/", said) == []
    assert "paxos-rsm-keys member add db2" in said
    texts = [
        file.read_text() for file in Path("paxos-keys").glob("*/p*") if file.suffix not in (".crt", ".key")
    ]
    assert re.findall(r"(?<!bin/)paxos-rsm(?!-keys)\b[^ ]|paxos/\w+", "".join(texts)) == ["paxos/alerts"]
    assert "QUOTA_BACKEND_BYTES=256MiB" in Path("paxos-keys/db1/paxos-rsm-keys.default").read_text()
    script = ". paxos-keys/admin.env; echo $SERVERS; env"
    said = subprocess.check_output(["sh", "-c", script], env={}, text=True)
    assert (said.startswith("db1 db2\n"), "PAXOS" in said) == (True, False)


@pytest.mark.parametrize(
    "name", ["", "Keys", "1st", "a b", "../a", "keys-", "keys\n", "backup", "a-backup", "a" * 21]
)
def test_an_unfit_name_is_refused(name):
    assert "--cluster needs" in refused("setup", "127.0.0.1", "--cluster", name)
    assert list(Path().iterdir()) == []


@pytest.mark.parametrize("lost", ["admin.env", "certs/ca.*", "setup.json"])
@pytest.mark.parametrize(("flag", "unit"), [("", "paxos-rsm"), ("--cluster keys", "paxos-rsm-keys")])
def test_a_directory_keeps_its_name(flag, unit, lost):
    set_up(f"db1=127.0.0.1 --to here {flag}")
    for file in Path("here").glob(lost):
        file.unlink()
    again = "db1=127.0.0.1 --to here --new"
    assert "cannot be renamed" in refused("setup", *again.split(), "--cluster", "other", code=1)
    set_up(again)
    assert [file.stem for file in Path("here/db1").glob("*.service")] == [unit]


def test_a_forgotten_name_causes_a_warning_with_the_way_back():
    assert "Warning" not in set_up("db1=127.0.0.1 --client-port 2579") + set_up("")
    before = Path("paxos/db1/paxos-rsm.default").read_text()
    said = set_up("db1=127.0.0.1 --client-port 2479 --peer-port 2480")
    assert "needs --cluster" in said
    set_up(re.search("run: paxos-rsm setup (.*)", said)[1])
    assert Path("paxos/db1/paxos-rsm.default").read_text() == before


@pytest.fixture
def plan():
    """The file of a cluster that has the wheel OLD."""
    for name in (OLD, NEW):
        with ZipFile(name, "w") as wheel:
            wheel.writestr("shop.dist-info/METADATA", "Name: shop\n")
    set_up(f"db1=127.0.0.1 --machine shop:Shop --package {OLD}")
    return Path("paxos/setup.json")


@pytest.mark.parametrize("second", [NEW, f"dist/{NEW}", "shop-1.0.tar.gz"])
def test_a_wheel_is_no_machine(plan, second):
    before = plan.read_text()
    assert "exactly one wheel" in refused("setup", "--package", OLD, second)
    assert plan.read_text() == before
