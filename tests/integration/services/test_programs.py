"""Runs each service in programs/ on three members, with its caller."""

import shutil
from contextlib import closing
from pathlib import Path

import pytest

from paxos_rsm.testing import PortHolder
from tests.integration.manual.reader import Reader
from tests.support.protos import generate


@pytest.mark.parametrize(
    ("machine", "caller", "expected"),
    [
        ("wallet:Wallet", "top_up.py", ["first call 500", "retry 500", "other account 70"]),
        ("files:Files", "upload.py", ["b'hello, world'"]),
        ("jobs:Jobs", "worker.py", ["resize mail"]),
        ("feed:Feed", "reader.py", ["list: ['first']", "watch: first", "watch: second"]),
        ("room:Room", "chat.py", ["Ann reads: hello", "Ann reads: hi, Ann", "Bob reads: hello"]),
    ],
)
def test_a_caller_gets_its_answers(tmp_path, machine, caller, expected):
    shutil.copytree(Path(__file__).with_name("programs"), tmp_path, dirs_exist_ok=True)
    generate(tmp_path)
    with PortHolder() as holder, closing(Reader(tmp_path, holder.take_row(6)[0])) as reader:
        for file in tmp_path / "connection.py", tmp_path / "chat.py":
            file.write_text(reader.here(file.read_text()))
        reader.start_cluster(f"paxos-rsm cluster --machine {machine}")
        assert reader.type(f"python {caller} 2>errors || ! cat errors").splitlines() == expected
        assert "Traceback" not in reader.cluster_output.read_text()
