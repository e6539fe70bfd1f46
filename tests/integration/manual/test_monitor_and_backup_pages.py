"""The examples of operate/monitor.md and operate/backup.md print what they show, on the store or on the bank.

So does the runbook's section on stuck calls.
"""

import json
import re
import shutil

import pytest

from paxos_rsm.testing import PortHolder
from tests.integration.manual.reader import Reader
from tests.integration.terminal import typed
from tests.integration.waiting import eventually, verdict
from tests.manual import ROOT, blocks
from tests.support.protos import generate

pytestmark = pytest.mark.manual

VARYING = re.compile(
    r"\d{8}T\d{6}Z|[\d.]+ KiB|^[0-9a-f]{1,8}(?=,)|^ *\d+ +(\d+\.[0-9a-f]+|-) +|(?<=session )\d+", re.MULTILINE
)
"""Times, sizes, hashes, slots with their ballots, and sessions."""


@pytest.fixture
def newcomer(tmp_path):
    """A Reader who has not started a cluster yet."""
    with PortHolder() as holder:
        reading = Reader(tmp_path, holder.take_row(6)[0])
        reading.environment |= {"PAXOS_RSM_DIAL_TIMEOUT": "1m", "PAXOS_RSM_COMMAND_TIMEOUT": "1m"}
        try:
            yield reading
        finally:
            reading.close()


@pytest.fixture
def reader(newcomer, tmp_path):
    """A Reader in the bank's folder, with a running cluster."""
    shutil.copytree(ROOT / "examples/bank", tmp_path, dirs_exist_ok=True)
    generate(tmp_path)
    newcomer.start_cluster("paxos-rsm cluster --machine bank:Bank")
    return newcomer


def shown(block):
    return re.sub(r"(?m)^\$ .*\n", "", block)


def assert_prints(reader, block):
    printed = reader.type("exec 2>errors", *typed(reader.here(block)))
    assert VARYING.sub("", printed) == VARYING.sub("", shown(block))


def test_the_page_on_monitoring(reader):
    doctor, *examples = (block.text for block in blocks("docs/operate/monitor.md"))
    eventually(lambda: shown(doctor).strip() in verdict(reader.run(*typed(doctor))[1]), "a healthy cluster")
    for example in examples:
        assert_prints(reader, example)


def test_a_backup_is_taken_rehearsed_and_restored(newcomer):
    reader = newcomer
    regular, single, rehearsal, check, restore = (
        block.text for block in blocks("docs/operate/backup.md", end="## Back up a service")
    )
    reader.start_cluster("paxos-rsm cluster")
    reader.type("paxos-rsm put greeting hello")

    job, output = reader.start(*typed(regular))
    eventually(lambda: VARYING.sub("", shown(regular)) in VARYING.sub("", output.read_text()), "a backup")
    reader.kill(job)
    assert_prints(reader, single)

    reader.type("paxos-rsm put greeting bye")  # the backup lacks it
    reader.stop_cluster()
    create, serve = typed(rehearsal)
    peers = reader.here("http://127.0.0.1:2380")
    clients = reader.here("http://127.0.0.1:2379")
    reader.type(f"{create} --initial-advertise-peer-urls {peers}")
    reader.start(
        f"{serve} --listen-client-urls {clients} --listen-peer-urls {peers} --initial-advertise-peer-urls {peers}"
    )
    assert_prints(reader, check)

    (line,) = typed(restore.replace("10.0.0.", "127.0.1.").replace("/var/lib/paxos", "paxos-rsm-cluster"))
    assert "set-aside/1" in reader.type(line)
    assert "sound" in reader.type("paxos-rsm verify paxos-rsm-cluster/n1/set-aside/1")


def test_a_backup_of_the_bank_is_loaded(reader):
    (backup,) = blocks("docs/operate/backup.md", "## Back up a service")
    assert_prints(reader, backup.text)


def test_a_failing_task_is_found_and_its_warning_ends(reader):
    (block,) = blocks("docs/operate/runbook.md", "## Scheduled calls are stuck", "## The state cannot")
    doctor, search = typed(block.text)
    warning, _, pending = shown(block.text).partition("\n")
    outage = reader.folder / "outage"
    outage.touch()
    reader.type("paxos-rsm call Bank Deposit name=ann cents=500")
    reader.type("paxos-rsm call Bank PayOut source=ann iban=DE02 cents=100 --caller ann")

    eventually(lambda: warning in reader.run(doctor)[1], "the fifth failure")
    pattern = re.escape(pending).replace("…", ".*").replace(r"\ 5,", r"\ \d+,")
    eventually(lambda: re.fullmatch(pattern, reader.type(f"{search} 2>errors")), "the pending call")

    outage.unlink()
    eventually(lambda: "Everything is well" in verdict(reader.run(doctor)[1]), "the payout")

    outage.touch()
    reader.type("paxos-rsm call Bank PayOut source=ann iban=DE02 cents=100 --caller ann")
    [[key, _]] = json.loads(reader.type(f"{search} 2>errors"))["value"]
    runbook = (ROOT / "docs/operate/runbook.md").read_text("utf-8")
    (removal,) = re.findall("To remove a call, run `(.*?)`", runbook)
    reader.type(removal.replace("KEY", key["value"]))
    eventually(lambda: reader.type(f"{search} 2>errors") == "{}\n", "the end of the call")
