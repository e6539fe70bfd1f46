"""Types the commands and programs of the guides to keys and locks, in their order."""

import re

import pytest

from paxos_rsm import Client
from paxos_rsm.testing import PortHolder
from tests.integration.manual.reader import Reader
from tests.integration.terminal import typed
from tests.integration.waiting import eventually
from tests.manual import ROOT, all_blocks, blocks

pytestmark = pytest.mark.manual

COMMAND_LINE = "docs/keys/command-line.md"
TESTING = "docs/keys/testing.md"
WATCHING, SHELL = "## Run a command on each change", "## Run many commands"

MENTIONED_COMMANDS = r"""
$ printf '\211PNG' > logo.png
$ paxos-rsm put shop/logo < logo.png
OK
$ paxos-rsm get --raw shop/logo | cmp - logo.png
$ paxos-rsm import new.json --prune shop/db/
0 created, 0 updated, 2 unchanged, 0 deleted
$ echo 'beta: {enabled: true, percent: 10}' > flags.yaml
$ paxos-rsm import flags.yaml --json-values --prefix flags/
1 created, 0 updated, 0 unchanged
$ paxos-rsm get flags/beta --print-value-only
{"enabled":true,"percent":10}
$ paxos-rsm lock --owner nightly report paxos-rsm lock --timeout 0 report sh report.sh || echo "exit code $?"
Error: the lock report is held by nightly
exit code 75
""".lstrip()
"""Commands that the page describes without showing them."""
FETCH = 'paxos-rsm get "$PAXOS_RSM_WATCH_KEY" --rev "$PAXOS_RSM_WATCH_REVISION" --print-value-only\n'
"""Reads a value that does not fit in an environment variable, as the help of ``watch`` advises."""


@pytest.fixture
def reader(tmp_path, monkeypatch):
    """A Reader in an empty folder, with free ports."""
    monkeypatch.chdir(tmp_path)
    with PortHolder() as holder:
        reading = Reader(tmp_path, holder.take_row(6)[0])
        yield reading
        reading.close()


def assert_prints_exactly(reader, block):
    """This includes standard error, and the order of all lines."""
    assert reader.type(*typed(reader.here(block))) == re.sub(r"(?m)^\$ .*\n", "", block)


def test_the_guides_to_the_client_share_a_cluster(reader):
    reader.read("docs/keys/client.md")
    export = blocks("docs/keys/client.md")[0].text.splitlines()[-1]
    assert reader.here(export) in reader.cluster_output.read_text()
    reader.read("docs/keys/locks.md")
    reader.read("docs/reference/client.md")


def test_the_command_line_prints_exactly_what_its_page_shows(reader):
    for file, language, block in blocks(COMMAND_LINE, end=WATCHING) + blocks(COMMAND_LINE, begin=SHELL):
        if file:
            (reader.folder / file).write_text(block)
        elif language == "console":
            assert_prints_exactly(reader, block)
        else:
            reader.shell(block)
    assert_prints_exactly(reader, MENTIONED_COMMANDS)


def test_a_watch_runs_its_script_for_each_change(reader):
    reader.start_cluster("paxos-rsm cluster")
    script, watch = blocks(COMMAND_LINE, begin=WATCHING, end=SHELL)
    page = all_blocks((ROOT / COMMAND_LINE).read_text("utf-8"))
    [shown] = [each.text for each in page if each.language == "text" and not each.file]
    (reader.folder / script.file).write_text(script.text + FETCH)
    with Client(f"127.0.0.1:{reader.port}", timeout_s=60) as kv:
        reader.environment["PAXOS_RSM_WATCH_REV"] = str(kv.put("app/mode", "fast").revision)
        _, output = reader.start(watch.text)
        eventually(lambda: output.read_text() == f"{shown}fast\n", "run of the script")
        kv.put("app/binary", b"a\0b")
        eventually(lambda: output.read_text().endswith("is now \na\0b\n"), "fetched value")


def test_the_fixtures_for_pytest(reader):
    reader.read(TESTING, end="### Servers inside the test")
    [inside] = blocks(TESTING, begin="### Servers inside the test", end="## Simulate a program")
    (reader.folder / "test_inside.py").write_text(inside.text)
    assert "1 passed" in reader.type("python -m pytest -q test_inside.py")


def test_the_simulators(reader):
    """The program passes. The test of the locks finds a bug, as the page says, and its repetition writes a trace."""
    program, finding = (block.text for block in blocks(TESTING, begin="## Simulate a program"))
    (reader.folder / "test_locks.py").write_text(finding)
    code, output = reader.run("python -m pytest -q test_locks.py")
    assert code == 1
    assert "SimulationFailed: examples.wrong_locks:Locks fails with seed" in output

    repeating, trace = re.search(r'repeat it: +(.*trace="(.*)"\))', output).groups()
    (reader.folder / "repeat.py").write_text(f"from test_locks import *\n\n{repeating}")
    assert reader.run("python repeat.py")[0] == 1
    assert (reader.folder / trace).exists()

    sample = re.sub(r"seeds=\d+", "seeds=3", program)  # `make worlds` runs more of them
    (reader.folder / "test_more.py").write_text(sample)
    assert "1 passed" in reader.type("python -m pytest -q test_more.py")
