"""Types the commands and programs of the manual in their order, in a folder as a reader has it, with an empty home.

``tests/manual.py`` lists the blocks that are not run.
"""

import re

import pytest

from paxos_rsm.testing import PortHolder
from tests.integration.manual.reader import Reader
from tests.integration.terminal import typed
from tests.integration.waiting import eventually
from tests.manual import blocks

pytestmark = pytest.mark.manual


@pytest.fixture
def reader(tmp_path, monkeypatch):
    """A Reader in an empty folder, with free ports."""
    monkeypatch.chdir(tmp_path)
    with PortHolder() as holder:
        reading = Reader(tmp_path, holder.take_row(6)[0])
        yield reading
        reading.close()


def test_the_pages_in_their_order(reader):
    reader.read("README.md")
    reader.read("docs/start/tutorial.md")
    eventually(lambda: "HELLO" in reader.type("paxos-rsm get done/1"), "result of the worker")
    reader.read("docs/build/client.md")
    reader.read("docs/build/watches.md")
    reader.read("docs/build/locks.md")
    reader.read("docs/build/leaders.md")
    reader.read("docs/start/first-object.md")
    reader.read("docs/build/objects.md")
    reader.read("docs/build/object-rules.md")
    reader.read("docs/build/ready-made-objects.md")
    assert reader.type("paxos-rsm call outbox size").strip() == "0"
    reader.read("docs/build/changing-a-class.md")
    reader.read("docs/build/state-machines.md")


def test_the_command_line_prints_what_its_page_shows(reader):
    reader.start_cluster("paxos-rsm cluster")
    for file, _, block in blocks("docs/build/command-line.md"):
        if file:
            (reader.folder / file).write_text(block)
        elif block.startswith("$ "):
            assert reader.type(*typed(block)) == re.sub(r"(?m)^\$ .*\n", "", block)
        else:
            reader.shell(block)


def test_the_slot_log(reader):
    reader.read("docs/operate/log.md")
    for text in ("put greeting (5 bytes)", "del stock/ --prefix", '"key_text": "greeting"'):
        assert text in reader.printed


def test_the_simulators(reader):
    """The program passes. The test of the locks finds a bug, as the page says, and its repetition writes a trace."""
    page = blocks("docs/build/testing.md", begin="## Simulate a program")
    program, finding, repeating = (block.text for block in page)
    (reader.folder / "test_locks.py").write_text(finding)
    code, output = reader.run("python -m pytest -q test_locks.py")
    assert code == 1
    assert "SimulationFailed: examples.wrong_locks:Locks fails with seed" in output
    (reader.folder / "repeat.py").write_text(f"from test_locks import *\n\n{repeating}")
    assert reader.run("python repeat.py")[0] == 1
    assert (reader.folder / "seed0.txt").exists()
    sample = re.sub(r"seeds=\d+", "seeds=3", program)  # `make worlds` runs more of them
    (reader.folder / "test_more.py").write_text(sample)
    assert "1 passed" in reader.type("python -m pytest -q test_more.py")


def test_the_fixtures_for_pytest(reader):
    page = blocks("docs/build/testing.md", end="## Simulate a program")
    (reader.folder / "test_page.py").write_text("\n".join(block.text for block in page))
    assert "7 passed" in reader.type("python -m pytest -q test_page.py")
