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
    assert "n: 1\n" in reader.printed
    assert "ticket 1 for alice" in reader.printed
    reader.read("docs/start/tutorial.md", end="## 6.")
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


def test_the_tutorial_ends_with_a_state_machine_and_the_guide_starts_over(reader):
    reader.read("docs/start/tutorial.md", begin="## 6.")
    assert reader.printed.split() == ["5", "7"]
    reader.read("docs/build/state-machines.md", end="## Rules")


def test_a_state_machine_from_its_test_to_a_restored_backup(reader):
    page = "docs/build/sqlite.md"
    reader.read(page, end="## Start")
    script, starts, filling = blocks(page, begin="## Start", end="## Backups")
    upgrade, expiring = blocks("docs/build/changing-code.md", begin="## Upgrade a raw")

    def wait_for_all():
        for port in range(reader.port, reader.port + 6, 2):
            with Client(f"127.0.0.1:{port}", timeout_s=60) as client:
                client.query(b"select 1")

    def stop(member):
        member.send_signal(signal.SIGINT)
        assert member.wait() == 0

    (reader.folder / script.file).write_text(reader.here(script.text))
    members = {line: reader.start(f"exec {line}")[0] for line in typed(reader.here(starts.text))}
    wait_for_all()
    assert reader.type(*typed(reader.here(filling.text))) == re.sub(r"(?m)^\$ .*\n", "", filling.text)

    (reader.folder / upgrade.file).write_text(upgrade.text)
    for line, member in members.items():
        assert "syntax error" in reader.type("paxos-rsm submit expire")
        stop(member)
        members[line], _ = reader.start(f"exec {line}")
        wait_for_all()
    output = eventually(lambda: re.match('{"rows.*', reader.type(*typed(expiring.text))), "version 2")
    assert output[0] in expiring.text

    reader.read(page, begin="## Backups")
    for member in members.values():
        stop(member)
    urls = "--listen-client-urls http://127.0.0.1:2379 --listen-peer-urls http://127.0.0.1:2380"
    reader.start(reader.here(f"exec paxos-rsm server --machine shop:Shop --data-dir restored {urls}"))
    with Client(f"127.0.0.1:{reader.port}", timeout_s=60) as client:
        client.submit(b"insert into offers values ('screw', null)")
        assert client.query(b"select item from offers order by item") == b'{"rows": [["nut"], ["screw"]]}'


def test_a_state_machine_with_a_running_digest():
    [tally] = blocks("docs/build/state-machines.md", begin="## Rules")
    exec(tally.text, names := {})
    simulate(names["Tally"], lambda rnd: rnd.randbytes(1), seeds=1, events=200, hash_seeds=())


def test_the_command_line_prints_what_its_page_shows(reader):
    reader.read("docs/start/tutorial.md", end="## 2.")  # leaves a key behind
    for file, _, block in blocks("docs/build/command-line.md"):
        if file:
            (reader.folder / file).write_text(block)
        elif block.startswith("$ "):
            assert reader.type(*typed(block)) == re.sub(r"(?m)^\$ .*\n", "", block)
        else:
            reader.shell(block)
    reader.read("docs/build/client.md")
    reader.read("docs/build/watches.md")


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
