"""Types the commands and programs of the manual in their order, in a folder as a reader has it, with an empty home.

``tests/manual.py`` lists the blocks that are not run.
"""

import pytest

from paxos_rsm.testing import PortHolder
from tests.integration.manual.reader import Reader
from tests.integration.waiting import eventually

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
    ],
)
def test_a_page_prints_what_it_shows(reader, page):
    reader.read(page)
    assert reader.printed


def test_the_program_of_the_front_page_prints_what_it_shows(reader):
    reader.start_cluster("paxos-rsm cluster")
    reader.read("docs/index.md")
    assert reader.printed == "blue\n"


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
