"""``paxos-rsm cluster`` with real servers, while the user edits a state machine."""

import sys
from contextlib import ExitStack, closing
from subprocess import PIPE, Popen

import pytest

from paxos_rsm.testing import PortHolder
from tests.integration.manual.reader import Reader
from tests.integration.waiting import eventually

COMMAND = "paxos-rsm cluster --size 1 --data-dir . --machine examples.counter:Counter"
BROKEN = """
from paxos_rsm import SimpleMachine

class Broken(SimpleMachine):
    def apply(self, command, at): return b"%d" % (1 // int(command))
    def query(self, request): return b""
    def dump(self): return b""
    def load(self, state): pass
"""


def test_fresh_is_suggested_only_if_it_helps(tmp_path):
    with PortHolder() as holder, closing(Reader(tmp_path, holder.take_row(2)[0])) as reader:
        source, start = tmp_path / "examples/counter.py", f"{COMMAND} --base-port {reader.port}"
        original = source.read_text()
        reader.start_cluster(COMMAND)
        assert reader.type("paxos-rsm submit 5").strip() == "5"
        assert "nothing was deleted" in reader.run(f"{start} --fresh")[1]
        reader.stop_cluster()

        source.write_text("import misspelled")
        _, output = reader.run(start)
        assert "reusing" in output
        assert "misspelled" in output
        assert "--fresh" not in output

        # The new code cannot load the old snapshot.
        source.write_text(original.replace("int(state)", "int(state.split(b':')[1])"))
        assert "--fresh" in reader.run(start)[1]
        assert "--fresh" not in (tmp_path / "n1.log").read_text()
        reader.start_cluster(f"{COMMAND} --fresh")
        assert reader.type("paxos-rsm submit 5").strip() == "5"


def test_a_renamed_attribute_is_refused_and_keeps_its_data(tmp_path):
    command = "paxos-rsm cluster --size 1 --object shop=examples.inventory:Inventory"
    add = "paxos-rsm call shop add bolt 3 --command-timeout 1m"
    with PortHolder() as holder, closing(Reader(tmp_path, holder.take_row(2)[0])) as reader:
        source = tmp_path / "examples/inventory.py"
        original = source.read_text()
        reader.start_cluster(command)
        assert reader.type(add) == "3\n"
        reader.stop_cluster()

        source.write_text(original.replace("stock", "stored"))
        with pytest.raises(AssertionError, match=r"(?s)Retired\('stock'\).*--fresh"):
            reader.start_cluster(command)

        source.write_text(original)
        reader.start_cluster(command)
        assert reader.type(add) == "6\n"


def test_the_crash_of_a_raw_machine_is_printed_once(tmp_path):
    (tmp_path / "broken.py").write_text(BROKEN)
    paxos_rsm = [sys.executable, "-m", "paxos_rsm"]
    with PortHolder() as holder, ExitStack() as stack:

        def start(*words, **options):
            process = stack.enter_context(Popen([*paxos_rsm, *words], cwd=tmp_path, text=True, **options))
            stack.callback(process.terminate)
            return process

        port = f"--base-port={holder.take_row(6)[0]}"
        cluster = start("cluster", "--machine", "broken:Broken", port, stdout=PIPE, stderr=PIPE)
        endpoints = next(line for line in cluster.stdout if line.startswith("export")).strip().split("=")[1]
        start("submit", "0", "--endpoints", endpoints, "--command-timeout", "10m")
        printed = ""
        for line in cluster.stderr:  # the last member may never learn that the command was decided
            printed += line
            if printed.count("restart it with") == 2:
                break
    assert [printed.count(each) for each in ("Traceback", "1 // int(command)", "failed at slot")] == [1] * 3


def test_a_breakpoint_is_skipped_and_named_also_beside_a_module_called_secrets(tmp_path):
    (tmp_path / "broken.py").write_text(BROKEN.replace('return b"%d"', 'breakpoint(); return b"%d"'))
    (tmp_path / "secrets.py").write_text("PASSWORD = ''\n")
    with PortHolder() as holder, closing(Reader(tmp_path, holder.take_row(2)[0])) as reader:
        reader.start_cluster("paxos-rsm cluster --size 1 --machine broken:Broken --fresh")
        assert reader.type("paxos-rsm submit 1 --command-timeout 1m").strip() == "1"
        eventually(lambda: "paxos-rsm dev" in reader.cluster_output.read_text(), "warning")
        assert "broken.py:5: breakpoint() is skipped" in reader.cluster_output.read_text()
