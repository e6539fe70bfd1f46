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
from tests.manual import ROOT, all_blocks, blocks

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


def test_the_guides_to_the_client_share_a_cluster(reader):
    reader.read("docs/build/client.md")
    assert reader.here(blocks("docs/start/tutorial.md")[1].text) in reader.cluster_output.read_text()
    reader.read("docs/reference/client.md")
    reader.read("docs/build/watches.md")
    reader.read("docs/build/locks.md")
    reader.read("docs/build/leaders.md")


def test_the_pages_on_objects_share_a_cluster(reader):
    reader.read("docs/build/objects.md")
    reader.read("docs/reference/objects.md")
    assert "sold to anna" in reader.printed


def test_the_command_line_prints_exactly_what_its_page_shows(reader):
    """This includes standard error, and the order of all lines."""
    for file, language, block in blocks("docs/build/command-line.md"):
        if file:
            (reader.folder / file).write_text(block)
        elif language == "console":
            assert reader.type(*typed(block)) == re.sub(r"(?m)^\$ .*\n", "", block)
        else:
            reader.shell(block)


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


def test_the_scripts(reader):
    page = "docs/build/scripts.md"
    reader.start_cluster("paxos-rsm cluster")
    reader.read(page, end="## Run a command on each change")
    script, watch, fetch = blocks(page, begin="## Run a command on each change")
    [shown] = [each.text for each in all_blocks((ROOT / page).read_text("utf-8")) if each.language == "text"]
    (reader.folder / script.file).write_text(script.text + fetch.text)
    with Client(f"127.0.0.1:{reader.port}", timeout_s=60) as kv:
        reader.environment["PAXOS_RSM_WATCH_REV"] = str(kv.put("app/mode", "fast").revision)
        _, output = reader.start(watch.text)
        eventually(lambda: output.read_text() == f"{shown}fast\n", "run of the script")
        kv.put("app/binary", b"a\0b")
        eventually(lambda: output.read_text().endswith("is now \na\0b\n"), "fetched value")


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


def test_the_simulators(reader):
    """The program passes. The test of the locks finds a bug, as the page says, and its repetition writes a trace."""
    page = blocks("docs/build/testing-programs.md", begin="## Simulate a program")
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
    reader.read("docs/build/testing-programs.md", end="A server also has")
    page = blocks("docs/build/testing-programs.md", begin="A server also has", end="## Simulate a program")
    (reader.folder / "test_page.py").write_text("\n".join(block.text for block in page))
    assert "6 passed" in reader.type("python -m pytest -q test_page.py")
