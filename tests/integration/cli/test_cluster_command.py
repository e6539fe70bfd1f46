"""``paxos-rsm cluster`` with real servers, while the user edits a state machine."""

from contextlib import closing

from paxos_rsm.testing import PortHolder
from tests.integration.manual.reader import Reader

COMMAND = "paxos-rsm cluster --size 1 --data-dir . --machine examples.counter:Counter"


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
