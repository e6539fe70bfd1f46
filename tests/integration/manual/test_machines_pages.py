"""The guide to raw state machines, the pages on objects, and the examples that they link to."""

import signal
from contextlib import closing

import pytest

from paxos_rsm import Client
from paxos_rsm.testing import PortHolder, simulate
from tests.integration.manual.posts import assert_posts
from tests.integration.manual.reader import Reader
from tests.integration.manual.theatre import without_lingering
from tests.integration.waiting import TIMEOUT_S, eventually
from tests.manual import blocks

pytestmark = pytest.mark.manual

RAW = "docs/machines/raw.md"
OBJECTS = "docs/machines/objects.md"
WEB = "## In a web application"

VERSIONED_DATABASE = """
from examples.sqlite import Database
from paxos_rsm import SimpleVersionedMachine

class Shop(Database, SimpleVersionedMachine):
    def dump(self):
        return b"%d %d\\n" % (self.cluster_version, self.time_ms) + super().dump()

    def load(self, state):
        header, _, database = state.partition(b"\\n")
        self.cluster_version, self.time_ms = map(int, header.split())
        super().load(database)
"""
TALLY = """
import json
from zlib import crc32
from paxos_rsm import SimpleMachine

class Tally(SimpleMachine):
    def __init__(self):
        self.votes, self.checksum = {}, 0

    def apply(self, command, at):
        count = self.votes[command.hex()] = self.votes.get(command.hex(), 0) + 1
        self.checksum = crc32(b"%s=%d" % (command, count), self.checksum)
        return b"counted"

    def running_digest(self):
        return self.checksum.to_bytes(4)

    def query(self, request):
        return b"%d" % self.votes.get(request.hex(), 0)

    def dump(self):
        return json.dumps([self.votes, self.checksum]).encode()

    def load(self, state):
        self.votes, self.checksum = json.loads(state)
"""
"""A ``running_digest`` as the reference describes it."""
MAIL = """
from paxos_rsm.recipes import Queue

class Mail(Queue[str]):
    ATTEMPTS_MAX = 5
"""


@pytest.fixture
def reader(tmp_path):
    with PortHolder() as holder, closing(Reader(tmp_path, holder.take_row(7)[0])) as reading:
        yield reading


def saved(page, file):
    [text] = [each.text for each in blocks(page) if each.file == file]
    return text


def test_the_guide_to_raw_machines(reader):
    reader.read(RAW)
    assert reader.printed.endswith("b'free'\n")

    # The journal has no cluster on the page. A stop writes its chunks, and the next start restores them.
    reader.start_cluster("paxos-rsm cluster --size 1 --machine journal:Journal")
    reader.console("$ paxos-rsm submit hello\nline 1\n")
    reader.start_cluster("paxos-rsm cluster --size 1 --machine journal:Journal")
    reader.console("$ paxos-rsm query count\n1 lines\n")


@pytest.mark.parametrize(
    ("source", "name"),
    [(saved(RAW, "booth.py"), "Booth"), (saved(RAW, "journal.py"), "Journal"), (TALLY, "Tally")],
    ids=["deadline", "chunks", "running digest"],
)
def test_a_machine_passes_the_simulator(source, name):
    exec(source, names := {})
    simulate(names[name], lambda rnd: b"%d" % rnd.randrange(3000), seeds=1, events=400, hash_seeds=())


def test_a_versioned_database_is_restored_from_its_backup(reader):
    (reader.folder / "shop.py").write_text(VERSIONED_DATABASE)
    reader.start_cluster("paxos-rsm cluster --machine shop:Shop")
    with Client(f"127.0.0.1:{reader.port}", timeout_s=TIMEOUT_S) as client:
        client.submit(b"create table offers (item primary key)")
        client.submit(b"insert into offers values ('bolt'), ('nut')")
    reader.shell(
        "paxos-rsm snapshot save shop.db\n"
        "paxos-rsm snapshot restore shop.db --data-dir restored --initial-cluster default=http://127.0.0.1:2380"
    )
    reader.stop_cluster()

    urls = "--listen-client-urls http://127.0.0.1:2379 --listen-peer-urls http://127.0.0.1:2380"
    reader.start(reader.here(f"exec paxos-rsm server --machine shop:Shop --data-dir restored {urls}"))
    with Client(f"127.0.0.1:{reader.port}", timeout_s=TIMEOUT_S) as client:
        client.submit(b"insert into offers values ('screw')")
        rows = client.query(b"select item from offers order by item")
    assert rows == b'{"rows": [["bolt"], ["nut"], ["screw"]]}'


def test_the_pages_on_objects_share_a_cluster(reader):
    reader.read(OBJECTS, end=WEB)
    reader.read("docs/reference/objects.md", end="## Change a class")
    assert "sold to ann" in reader.printed


def test_a_changed_class_retires_an_attribute_and_a_queue_needs_only_a_subclass(reader):
    start = "paxos-rsm cluster --size 1 --object shop=shop:Shop,mail=mail:Mail"
    (reader.folder / "shop.py").write_text(saved(OBJECTS, "shop.py"))
    (reader.folder / "mail.py").write_text(MAIL)
    reader.start_cluster(start)
    reader.console("$ paxos-rsm call shop add bolt 3\n3\n$ paxos-rsm call mail put hello\n1\n")

    reader.stop_cluster()
    reader.read("docs/reference/objects.md", begin="## Change a class")
    reader.start_cluster(start)
    reader.console('$ paxos-rsm call shop greet\n"closed"\n$ paxos-rsm call mail size\n1\n')
    assert "bolt" not in reader.type("paxos-rsm object dump shop")


def test_two_workers_share_a_server(reader):
    api, start, request = blocks(OBJECTS, begin=WEB)
    (reader.folder / "shop.py").write_text(saved(OBJECTS, "shop.py"))
    (reader.folder / api.file).write_text(without_lingering(api.text))
    reader.shell(
        "export PAXOS_RSM_LISTEN_CLIENT_URLS=http://127.0.0.1:2379 PAXOS_RSM_LISTEN_PEER_URLS=http://127.0.0.1:2380"
    )
    web_port = str(reader.port + 6)
    uvicorn, output = reader.start(f"exec {start.text.replace('8000', web_port)}")
    eventually(lambda: output.read_text().count("startup complete") == 2, "both workers")
    assert_posts(request.text.replace("8000", web_port))
    uvicorn.send_signal(signal.SIGINT)
    uvicorn.wait()
