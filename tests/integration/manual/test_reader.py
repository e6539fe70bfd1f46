"""Types the commands and programs of the manual in their order, in a folder as a reader has it, with an empty home.

``tests/manual.py`` lists the blocks that are not run.
"""

import re
import signal

import pytest

from paxos_rsm import Client
from paxos_rsm.testing import PortHolder, simulate
from tests.integration.manual.reader import Reader
from tests.integration.terminal import typed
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
        "docs/build/state-machines.md",
        "docs/build/state.md",
        "docs/build/deadlines.md",
        "docs/build/chunked-snapshots.md",
        "docs/build/ready-made-objects.md",
        "docs/build/changing-a-class.md",
    ],
)
def test_a_page_prints_what_it_shows(reader, page):
    reader.read(page)
    assert reader.printed


def test_the_pages_on_objects_share_a_cluster(reader):
    reader.read("docs/build/objects.md")
    reader.read("docs/reference/objects.md")
    assert "sold to anna" in reader.printed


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


def test_the_machines_of_the_guides_pass_the_simulator():
    for page, name in (("deadlines", "Seat"), ("chunked-snapshots", "Journal")):
        exec(blocks(f"docs/build/{page}.md")[0].text, names := {})
        simulate(names[name], lambda rnd: b"%d" % rnd.randrange(3000), seeds=1, events=400, hash_seeds=())


def test_a_state_machine_from_its_test_to_a_restored_backup(reader):
    page = "docs/build/sqlite.md"
    reader.read(page, end="## Start")
    reader.read(page, begin="## Test it", end="## Backups")
    script, starts, filling = blocks(page, begin="## Start", end="## Test it")

    def wait_for_all():
        for port in range(reader.port, reader.port + 6, 2):
            with Client(f"127.0.0.1:{port}", timeout_s=60) as client:
                client.query(b"select 1")

    def stop(member):
        member.send_signal(signal.SIGINT)
        assert member.wait() == 0

    (reader.folder / script.file).write_text(reader.here(script.text))
    members = [reader.start(f"exec {line}")[0] for line in typed(reader.here(starts.text))]
    wait_for_all()
    reader.console(filling.text)

    reader.read(page, begin="## Backups")
    for member in members:
        stop(member)
    urls = "--listen-client-urls http://127.0.0.1:2379 --listen-peer-urls http://127.0.0.1:2380"
    reader.start(reader.here(f"exec paxos-rsm server --machine shop:Shop --data-dir restored {urls}"))
    with Client(f"127.0.0.1:{reader.port}", timeout_s=60) as client:
        client.submit(b"insert into offers values ('screw', null)")
        assert (
            client.query(b"select item from offers order by item")
            == b'{"rows": [["bolt"], ["nut"], ["screw"]]}'
        )


def test_a_state_machine_with_a_running_digest():
    [tally] = blocks("docs/reference/state-machines.md")
    exec(tally.text, names := {})
    simulate(names["Tally"], lambda rnd: rnd.randbytes(1), seeds=1, events=200, hash_seeds=())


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
