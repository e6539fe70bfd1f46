"""Types the commands and programs of the manual in their order, in a folder as a reader has it, with an empty home.

``tests/manual.py`` lists the blocks that are not run.
"""

import re

import pytest

from paxos_rsm.testing import PortHolder
from tests.integration.manual.reader import Reader
from tests.integration.waiting import eventually
from tests.manual import ROOT, blocks

pytestmark = pytest.mark.manual


@pytest.fixture
def reader(tmp_path, monkeypatch):
    """A Reader in an empty folder, with free ports."""
    monkeypatch.chdir(tmp_path)
    with PortHolder() as holder:
        reading = Reader(tmp_path, holder.take_row(6)[0])
        yield reading
        reading.close()


@pytest.mark.parametrize(
    "page",
    [
        "README.md",
        "docs/start/tutorial.md",
        "docs/build/state.md",
    ],
)
def test_a_page_prints_what_it_shows(reader, page):
    reader.read(page)
    assert reader.printed


def test_the_example_workers_find_the_cluster_in_the_environment(reader):
    def is_done(line):
        return "HELLO" in reader.type(line)

    reader.start_cluster("paxos-rsm cluster --size 1 --object jobs=examples.jobs:Jobs")
    reader.start("python examples/worker.py alice & python examples/jobs.py work")
    reader.type("paxos-rsm put jobs/1 hello", "python examples/jobs.py add hello")
    eventually(lambda: is_done("paxos-rsm get done/1") and is_done("python examples/jobs.py"), "results")

    reader.start_cluster(
        "paxos-rsm cluster --size 1 --data-dir later --object jobs=examples.scheduler:Scheduler"
    )
    assert "hello" in reader.type("python examples/scheduler.py anna hello")
    reader.start("python examples/scheduler.py")
    eventually(lambda: is_done("paxos-rsm call jobs of anna"), "result")


def test_the_guide_to_the_state_tries_a_repair_on_the_market(reader):
    """The reader saves only the files that the page names, from the page that it links to."""
    page = "docs/operate/inspecting.md"
    instruction = r"Save `(\S+)` and the first `(\S+)` of \[.*?\]\(\.\./(\S+\.md)"
    *names, linked = re.search(instruction, (ROOT / page).read_text("utf-8")).groups()
    for name in names:
        texts = [each.text for each in blocks(f"docs/{linked}") if each.file == name]
        assert texts, f"{linked} has no {name}"
        (reader.folder / name).write_text(texts[0])
    reader.read(page)
    assert '"reserved":4' in reader.type("paxos-rsm state")


def test_the_slot_log(reader):
    reader.read("docs/operate/log.md")
    for text in ("put greeting (5 bytes)", "del stock/ --prefix", '"key_text": "greeting"'):
        assert text in reader.printed
