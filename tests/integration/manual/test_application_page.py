"""The programs in docs/build/web-applications.md work. One test replaces FastAPI and Flask by small fakes."""

import re
import socket
import sys
from contextlib import closing, suppress
from http.client import HTTPConnection

import pytest

from paxos_rsm.testing import PortHolder
from tests.integration.terminal import Terminal
from tests.integration.waiting import eventually
from tests.manual import ROOT, all_blocks, blocks

pytestmark = pytest.mark.manual

FRAMEWORKS = {
    "fastapi": """
from types import SimpleNamespace

class FastAPI:
    def __init__(self, lifespan):
        self.state = SimpleNamespace()

    def post(self, path):
        return lambda function: function
""",
    "flask": """
from types import SimpleNamespace

request = SimpleNamespace(form={"guest": "bert"})

class Flask:
    def __init__(self, name):
        pass

    def post(self, path):
        return lambda function: function
""",
}
BOOK = """
import asyncio

async def visit():
    async with lifespan(app):
        await book(1, "anna")

asyncio.run(visit())
"""
BOOK_IN_THREADS = """
post_worker_init(None)
print(book_seat(2))
try:
    book_seat(1)
except Taken:
    print("taken")
"""


def test_the_programs_of_the_page_book_seats_and_their_server_ends_with_them(tmp_path):
    theatre, asynchronous, _, _, threaded, gunicorn, _ = (
        block.text for block in blocks("docs/build/web-applications.md")
    )
    with PortHolder() as holder:
        clients, peers = holder.take(2)
        urls = {
            "listen_client_urls": f"http://127.0.0.1:{clients}",
            "listen_peer_urls": f"http://127.0.0.1:{peers}",
        }

        # Joins the page's blocks into one program. It books seat 1 with FastAPI, then seats 2 and 1 with Flask.
        for name, source in FRAMEWORKS.items():
            (tmp_path / f"{name}.py").write_text(source)
        # The server ends at once after the last process, not seconds later.
        (tmp_path / "theatre.py").write_text(theatre.replace('"}))', '"}), linger_s=0.1)'))
        parts = "from theatre import *\n", asynchronous, BOOK, threaded, gunicorn, BOOK_IN_THREADS
        (tmp_path / "program.py").write_text("\n".join(parts))
        with closing(Terminal(tmp_path, **urls)) as terminal:
            assert terminal.type("python program.py") == "booked\ntaken\n"

        def has_ended():
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", clients)) != 0

        eventually(has_ended, "end of the server")


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has 127.0.1.1 without a setting")
def test_three_machines_with_the_settings_of_the_page_share_their_seats_over_tls(tmp_path):
    page = (ROOT / "docs/build/web-applications.md").read_text(encoding="utf-8")
    page = page.replace("10.0.0.", "127.0.1.")
    _, theatre, settings, asynchronous, _, _, threaded, gunicorn, _ = (each.text for each in all_blocks(page))
    programs = {
        **FRAMEWORKS,
        "theatre": theatre.replace('"}))', '"}), linger_s=0.1)'),
        "idle": "from theatre import server; import signal; server.start(); signal.pause()",
        "api": "\n".join((asynchronous, BOOK)),
        "program": "\n".join(("from theatre import *", threaded, gunicorn, BOOK_IN_THREADS)),
    }
    for name, source in programs.items():
        (tmp_path / f"{name}.py").write_text(source)
    with PortHolder() as holder, closing(Terminal(tmp_path)) as terminal:
        clients, peers = holder.take(2)
        settings = re.sub("2379|2380", lambda port: str(clients if port[0] == "2379" else peers), settings)
        settings = settings.replace("/etc/theatre", "certs").replace("/var/lib/theatre", "data/web1")

        def on_machine(number, program):
            own = re.sub("web1(?!=)", f"web{number}", settings)
            own = own.replace("URLS=https://127.0.1.1", f"URLS=https://127.0.1.{number}")
            return f"set -a\n{own}\npython {program}.py"

        terminal.type(re.search("`(paxos-rsm cert .*?)`", page)[1])
        for number in (1, 2, 3):
            terminal.start(on_machine(number, "idle"))
        terminal.type(on_machine(1, "api"))
        assert terminal.type(on_machine(2, "program")) == "booked\ntaken\n"


def test_two_workers_of_uvicorn_answer_the_request_of_the_page(tmp_path):
    theatre, api, start, request, *_ = blocks("docs/build/web-applications.md")
    (tmp_path / theatre.file).write_text(theatre.text.replace('"}))', '"}), linger_s=0.1)'))
    (tmp_path / api.file).write_text(api.text)
    path, shown = re.fullmatch(r".*:8000(\S+)'\n(.*)\n", request.text).groups()
    with PortHolder() as holder:
        clients, peers, web = holder.take(3)
        urls = {
            "listen_client_urls": f"http://127.0.0.1:{clients}",
            "listen_peer_urls": f"http://127.0.0.1:{peers}",
        }

        def post():
            with suppress(ConnectionError), closing(HTTPConnection("127.0.0.1", web)) as connection:
                connection.request("POST", path)
                return connection.getresponse().read().decode()

        with closing(Terminal(tmp_path, **urls)) as terminal:
            terminal.start(start.text.replace("8000", str(web)))
            assert eventually(post, "answer") == shown
