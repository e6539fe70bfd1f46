"""What ``paxos-rsm dev`` advises if a stub cannot be imported."""

import importlib
import shlex
import subprocess
import sys
import sysconfig
from pathlib import Path

import pytest

from paxos_rsm.cli.dev.stub_advice import advice_for

PROTO = "proto/advised/v1/stock.proto"


@pytest.fixture
def advice(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    # Once another test has imported grpc_tools, its finders would compile a missing stub on the fly.
    finders = [each for each in sys.meta_path if not type(each).__module__.startswith("grpc_tools")]
    monkeypatch.setattr(sys, "meta_path", finders)

    def advice(code, files=(PROTO,), root="src", text='syntax = "proto3";', has_stub_command=False):
        for name, content in {**dict.fromkeys(files, text), f"{root}/advised/service.py": code}.items():
            Path(name).parent.mkdir(parents=True, exist_ok=True)
            Path(name).write_text(content)
        monkeypatch.syspath_prepend(tmp_path / root)
        with pytest.raises(ImportError) as caught:
            importlib.import_module("advised.service")
        return advice_for(caught.value, has_stub_command=has_stub_command)

    yield advice
    for name in [each for each in sys.modules if each.partition(".")[0] == "advised"]:
        del sys.modules[name]


def command_in(advice):
    return shlex.split(advice.partition("--generate")[2])[0]


@pytest.mark.parametrize(
    "code",
    [
        "import advised.v1.stock_pb2",
        "from advised.v1.stock_pb2_grpc import StockServicer",
        "from advised.v1 import stock_pb2_grpc as stubs",
        "from advised.v1 import (\n    helpers,\n    stock_pb2,\n)",
        "if True:\n    from .v1 import stock_pb2",
    ],
)
def test_every_form_of_import_names_the_proto(advice, code):
    text = advice(code)
    assert text.startswith(f"advised.v1.stock_pb2 comes from {PROTO}.")
    assert "-I proto --python_out=src " in command_in(text)


def test_the_stub_that_is_missing_is_named_among_others(advice):
    files = PROTO, "src/advised/v1/present_pb2.py"
    assert PROTO in advice("from advised.v1 import present_pb2, stock_pb2", files, text="")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("proto", "root"), [(PROTO, "src"), ("advised/v1/stock.proto", "."), (PROTO, "my code")]
)
def test_the_command_writes_the_stub_where_the_import_finds_it(advice, proto, root):
    command = command_in(advice("import advised.v1.stock_pb2", [proto], root))
    subprocess.run(command.replace("python", shlex.quote(sys.executable), 1), shell=True, check=True)
    assert Path(root, "advised/v1/stock_pb2.py").exists()


def test_an_import_of_google_api_adds_the_installed_packages(advice):
    text = advice("import advised.v1.stock_pb2", text='import "google/api/annotations.proto";')
    assert sysconfig.get_path("purelib") in command_in(text)


def test_a_stub_without_a_proto_gets_no_command(advice):
    assert "Install the package" in advice("import advised.v2.stock_pb2")


def test_a_project_with_a_command_is_told_what_it_must_write(advice):
    assert "must write advised.v1.stock_pb2" in advice("import advised.v1.stock_pb2", has_stub_command=True)


def test_another_import_gets_no_advice(advice):
    assert advice("import advised.v1.stock") is None
