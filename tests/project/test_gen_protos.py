"""The stub generator, with a fake protoc. `make check` runs the real one."""

import importlib.util
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]


@pytest.fixture
def gen_protos(monkeypatch):
    spec = importlib.util.spec_from_file_location("gen_protos", ROOT / "tools" / "gen_protos.py")
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)

    def run_protoc(proto_root, protos, out):
        """Turns the text of a proto into its module, and the second line into the service."""
        for proto in protos:
            message, _, service = (proto_root / proto).read_text().partition("\n")
            if message == "mess":
                raise module.GenerationError(f"{proto}:1:1: mess")
            stem = out / proto.removesuffix(".proto")
            stem.parent.mkdir(parents=True, exist_ok=True)
            Path(f"{stem}_pb2.py").write_text(message)
            Path(f"{stem}_pb2_grpc.py").write_text(service)

    monkeypatch.setattr(module, "run_protoc", run_protoc)
    return module


@pytest.fixture
def protos(tmp_path):
    folder = tmp_path / "protos" / "paxos_rsm" / "v1"
    folder.mkdir(parents=True)
    (folder / "leaf.proto").write_text("'paxos_rsm.v1.leaf_pb2'")
    (folder / "tree.proto").write_text("from paxos_rsm.v1 import leaf_pb2 as leaf\nadd_Tree_to_server()")
    return folder


def test_drift_and_broken_protos_are_told_and_change_nothing(gen_protos, protos, tmp_path, capsys):
    out = tmp_path / "out"
    command = ["--proto-root", str(tmp_path / "protos"), "--out", str(out)]

    def written():
        return {path.name: path.read_text() for path in out.iterdir()}

    assert gen_protos.main(command) == 0
    before = written()
    assert before == {
        "leaf_pb2.py": "'paxos_rsm.v1.leaf_pb2'",  # no service, so there is no _grpc file
        "tree_pb2.py": "from paxos_rsm.v1 import leaf_pb2 as leaf",
        "tree_pb2_grpc.py": "add_Tree_to_server()",
    }
    assert gen_protos.main([*command, "--check"]) == 0

    (protos / "tree.proto").unlink()
    (protos / "leaf.proto").write_text("changed")
    (protos / "new.proto").write_text("new")
    assert gen_protos.main([*command, "--check"]) == 1
    told = capsys.readouterr().err
    assert "leaf_pb2.py: differs" in told
    assert "new_pb2.py: missing" in told
    assert "tree_pb2_grpc.py: no longer generated" in told
    assert "run `make gen`" in told

    (protos / "leaf.proto").write_text("mess")
    assert gen_protos.main(command) == 1
    assert "leaf.proto:1:1" in capsys.readouterr().err
    assert written() == before

    (protos / "leaf.proto").write_text("changed")
    assert gen_protos.main(command) == 0
    assert written() == {"leaf_pb2.py": "changed", "new_pb2.py": "new"}
