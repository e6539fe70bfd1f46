"""The programs of docs/machines/embedding.md, and those of examples/outbox."""

import re
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection, HTTPException
from itertools import count

import pytest

from paxos_rsm import Client
from paxos_rsm.testing import PortHolder
from tests.integration.conftest import ROOT
from tests.integration.manual.posts import assert_posts, post
from tests.integration.manual.reader import Reader
from tests.integration.terminal import typed
from tests.integration.waiting import TIMEOUT_S, eventually
from tests.manual import blocks

pytestmark = pytest.mark.manual

PAGE = "docs/machines/embedding.md"
OUTBOX = (ROOT / "examples/outbox/outbox.py").read_text(encoding="utf-8")
STARTS = {f"n{number}": line for line, number in re.findall(r"(MEMBER=(\d) .*) &", OUTBOX)}
(CURL,) = re.findall(r"curl -X (\w+) 'http://[^/]+(/\S+)'", OUTBOX)
"""The method and target of the example's request. CI may lack curl itself."""


@pytest.fixture
def reader(tmp_path):
    with PortHolder() as holder, closing(Reader(tmp_path, holder.take_row(11)[0])) as reading:
        edit(tmp_path / "examples/outbox/members.py", "2379", str(reading.port))
        tickets = blocks("docs/machines/raw.md")[0]
        (tmp_path / tickets.file).write_text(tickets.text)
        yield reading


def edit(file, old, new):
    assert old in file.read_text()
    file.write_text(file.read_text().replace(old, new))


class Services:
    """The three FastAPI services, and the messages that they have acknowledged."""

    def __init__(self, reader):
        self.reader = reader
        self.processes, self.ports, self.outputs = {}, {}, []
        self.acknowledged = set()
        self.numbers = count()

    def start(self, name):
        process, output = self.reader.start("exec env " + re.sub(r"800\d", "0", STARTS[name]))
        self.outputs.append(output)

        def address():
            assert process.poll() is None, output.read_text()
            return re.search(r"running on \S+:(\d+)", output.read_text())

        self.processes[name], self.ports[name] = process, int(eventually(address, "uvicorn")[1])

    def post(self, name):
        """Returns whether a new message was acknowledged."""
        if (port := self.ports.get(name)) is None:
            return False
        text = f"message-{next(self.numbers)}"
        with suppress(OSError, HTTPException), closing(HTTPConnection("127.0.0.1", port, timeout=2)) as web:
            web.request(CURL[0], CURL[1].replace("hello", text))
            if (response := web.getresponse()).status == 200:
                self.acknowledged.add((response.read().decode(), text))
                return True
        return False

    def use_all(self):
        for name in self.ports:
            eventually(lambda name=name: self.post(name), f"answer of {name}")

    def restart(self, name, number):
        """Signals only the service, so the workers of its pool outlive a SIGKILL."""
        del self.ports[name]
        self.processes[name].send_signal(number)
        self.processes[name].wait()
        self.use_all()
        self.start(name)
        self.use_all()

    @contextmanager
    def under_load(self):
        ended = threading.Event()

        def load(name):
            while not ended.wait(0.05):
                self.post(name)

        with ThreadPoolExecutor() as threads:
            results = threads.map(load, STARTS)
            try:
                yield
            finally:
                ended.set()
            list(results)

    def delivered(self):
        return set(re.findall(r"sending (\d+) (\S+)", "".join(each.read_text() for each in self.outputs)))


@pytest.mark.timeout(300)
def test_a_service_with_a_pool_delivers_every_message_through_signals_an_upgrade_and_a_join(reader):
    services = Services(reader)
    example = reader.folder / "examples/outbox"
    edit(example / "service.py", '"spawn"', '"fork"')  # the harder case
    for name in STARTS:
        services.start(name)
    services.use_all()

    with Client([f"127.0.0.1:{reader.port + each}" for each in (0, 2, 4)], timeout_s=TIMEOUT_S) as client:
        with services.under_load():
            for number in (signal.SIGTERM, signal.SIGKILL):
                leaders = eventually(
                    lambda: [each for each in client.status() if each.role == "leader"], "leader"
                )
                services.restart(leaders[0].name, number)

            # A rolling change of a raw state machine needs a higher version, and the promise of a gate.
            versions = "    code_version = 2\n    oldest_compatible_version = 1\n"
            edit(example / "outbox.py", "(SimpleMachine):\n", f"(SimpleMachine):\n{versions}")
            edit(example / "outbox.py", 'verb == "sent"', 'verb in ("sent", "withdraw")')
            edit(example / "service.py", '"fork"', '"spawn"')
            for name in STARTS:
                services.restart(name, signal.SIGTERM)

        eventually(lambda: client.query(b"") == b"0 unsent", "empty outbox")
        delivered = services.delivered()
        assert services.acknowledged <= delivered
        assert len(delivered) == len(dict(delivered)) == len({text for _, text in delivered})

        process, output = reader.start("exec python -m examples.outbox.join")

        def has_joined():
            assert process.poll() is None, output.read_text()
            return "n4" in [each.name for each in client.members() if not each.learner]

        eventually(has_joined, "fourth voter")


def test_a_cluster_of_one_restarts_with_changed_code_after_sigterm(reader):
    reader.read(PAGE, end="## Run three members")
    reader.read(PAGE, begin="## Stop cleanly")
    process, output = reader.start("exec python daemon.py")
    eventually(lambda: "serving" in output.read_text(), "member")
    with Client(f"127.0.0.1:{reader.port}", timeout_s=TIMEOUT_S) as client:
        assert client.submit(b"bob") == b"ticket 3 for bob"
    process.terminate()
    assert process.wait() == 0
    edit(reader.folder / "tickets.py", "+= 1", "+= 10")
    assert "ticket 13 for ann" in reader.type("python embedded.py")


def test_three_members_sell_tickets_and_survive_the_loss_of_one(reader):
    app, script, starts, requests = blocks(PAGE, begin="## Run three members", end="## Stop cleanly")

    def here(text):
        return re.sub(r"\b800(\d)\b", lambda found: str(reader.port + 7 + int(found[1])), reader.here(text))

    for block in (app, script):
        (reader.folder / block.file).write_text(here(block.text))
    members = [reader.start(f"exec {line}") for line in typed(here(starts.text))]
    eventually(lambda: all("running on" in output.read_text() for _, output in members), "uvicorn")
    assert_posts(here(requests.text))

    stopped, _ = members[0]
    stopped.terminate()
    stopped.wait()
    assert post(here("http://127.0.0.1:8002/tickets?name=eve")) == '"ticket 3 for eve"'


def test_a_program_without_asyncio(reader):
    assert "b'1'" in reader.type("python -m examples.outbox.threaded")
    edit(reader.folder / "examples/outbox/outbox.py", "+= 1", "+= 10")
    assert "b'11'" in reader.type("python -m examples.outbox.threaded")
