"""Which stubs ``paxos-rsm dev`` writes, with the real protoc."""

import subprocess
import sys
from pathlib import Path

import pytest

from paxos_rsm.cli.dev import stubs
from tests.support.protos import generate

PROTO = 'syntax = "proto3"; service S { rpc A(M) returns (M); } message M {}'
BOTH = ["s_pb2.py", "s_pb2_grpc.py"]


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("s.proto").write_text(PROTO)


def renewed(*saved):
    sources = [each for each in Path().rglob("*.p*") if each.parts[0] != ".kept"]
    return list(map(str, stubs.renew_stubs(sources, list(map(Path, saved)), Path(".kept"))))


def rename_method(name):
    Path("s.proto").write_text(PROTO.replace("A(", f"{name}("))
    return renewed("s.proto")


@pytest.mark.slow
def test_stubs_of_the_manuals_command_are_renewed_until_they_are_edited(tmp_path, capsys):
    generate(tmp_path)
    Path("s_pb2.pyi").unlink(missing_ok=True)
    assert renewed() == []
    assert rename_method("B") == BOTH

    for name in ("s_pb2_grpc.py", "s_pb2.pyi"):
        Path(name).write_text("# mine")
    assert rename_method("C") == ["s_pb2.py"]
    assert Path("s_pb2_grpc.py").read_text() == Path("s_pb2.pyi").read_text() == "# mine"
    assert "s_pb2_grpc.py is old or edited" in capsys.readouterr().out


@pytest.mark.slow
def test_after_an_error_the_old_stubs_stay_and_the_next_save_tries_again(capfd):
    assert renewed() == BOTH
    Path("s.proto").write_text(f'{PROTO} import "parts/later.proto";')
    assert renewed("s.proto") == []
    assert "later.proto" in capfd.readouterr().err

    Path("parts").mkdir()
    Path("parts/later.proto").write_text('syntax = "proto3";')
    assert renewed("parts/later.proto") == ["s_pb2.py"]
    assert "stubs of parts/later.proto are not renewed" in capfd.readouterr().out


def test_without_grpcio_tools_the_user_is_told(monkeypatch, capsys):
    monkeypatch.setattr(stubs, "find_spec", lambda _: None)
    assert renewed() == []
    assert "pip install grpcio-tools" in capsys.readouterr().out


@pytest.mark.slow
def test_stubs_are_named_as_by_protoc_and_renewed():
    Path("s.proto").rename("my-shop.v1.proto")
    Path("other").mkdir()
    Path("other/v1_pb2.py").touch()
    assert renewed() == ["my_shop/v1_pb2.py", "my_shop/v1_pb2_grpc.py"]
    Path("my-shop.v1.proto").write_text(PROTO.replace("A(", "B("))
    assert renewed("my-shop.v1.proto") == ["my_shop/v1_pb2.py", "my_shop/v1_pb2_grpc.py"]


@pytest.mark.slow
def test_a_proto_can_import_an_installed_one(tmp_path_factory, monkeypatch):
    installed = tmp_path_factory.mktemp("site-packages")
    (installed / "money.proto").write_text('syntax = "proto3";')
    monkeypatch.syspath_prepend(installed)
    Path("s.proto").write_text(f'{PROTO} import "money.proto";')
    assert renewed() == BOTH


@pytest.mark.slow
def test_stubs_whose_line_ends_git_has_converted_are_renewed(capsys):
    renewed()
    for path in map(Path, BOTH):
        path.write_bytes(path.read_bytes().replace(b"\n", b"\r\n"))
    assert rename_method("B") == BOTH
    assert "warning" not in capsys.readouterr().out


@pytest.mark.slow
def test_stubs_that_appear_in_a_subfolder_while_dev_runs_are_renewed():
    Path("shop").mkdir()
    proto = Path("s.proto").rename("shop/s.proto")
    assert renewed() == []
    protoc = [sys.executable, "-m", "grpc_tools.protoc", "-I.", "--python_out=.", str(proto)]
    subprocess.run(protoc, check=True)
    assert renewed("shop/s_pb2.py") == []
    proto.write_text(PROTO.replace("A(", "B("))
    assert renewed(proto) == ["shop/s_pb2.py"]


def test_a_proto_whose_stubs_lie_elsewhere_is_left_to_the_user(capsys):
    Path("generated").mkdir()
    Path("generated/s_pb2.py").touch()
    assert renewed() == []
    assert capsys.readouterr().out == ""
    assert rename_method("B") == []
    assert "--generate" in capsys.readouterr().out
