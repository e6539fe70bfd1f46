"""The programs in examples/theatre work. Small fakes replace FastAPI and Flask."""

import re
import socket
import sys
from contextlib import closing

import pytest

from paxos_rsm.testing import PortHolder
from tests.integration.manual.theatre import theatre_file, without_lingering
from tests.integration.terminal import Terminal
from tests.integration.waiting import eventually

pytestmark = pytest.mark.manual

THEATRE = without_lingering(theatre_file("theatre.py"))
FASTAPI, FLASK, GUNICORN = map(theatre_file, ("api.py", "program.py", "gunicorn.conf.py"))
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


def test_the_programs_book_seats_and_their_server_ends_with_them(tmp_path):
    with PortHolder() as holder:
        clients, peers = holder.take(2)
        urls = {
            "listen_client_urls": f"http://127.0.0.1:{clients}",
            "listen_peer_urls": f"http://127.0.0.1:{peers}",
        }

        # Joins the files into one program. It books seat 1 with FastAPI, then seats 2 and 1 with Flask.
        for name, source in FRAMEWORKS.items():
            (tmp_path / f"{name}.py").write_text(source)
        (tmp_path / "theatre.py").write_text(THEATRE)
        parts = "from theatre import *\n", FASTAPI, BOOK, FLASK, GUNICORN, BOOK_IN_THREADS
        (tmp_path / "program.py").write_text("\n".join(parts))
        with closing(Terminal(tmp_path, **urls)) as terminal:
            assert terminal.type("python program.py") == "booked\ntaken\n"

        def has_ended():
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", clients)) != 0

        eventually(has_ended, "end of the server")


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has 127.0.1.1 without a setting")
def test_three_machines_with_the_settings_of_the_example_share_their_seats_over_tls(tmp_path):
    settings = theatre_file("theatre.env")
    programs = {
        **FRAMEWORKS,
        "theatre": THEATRE,
        "idle": "from theatre import server; import signal; server.start(); signal.pause()",
        "api": "\n".join((FASTAPI, BOOK)),
        "program": "\n".join(("from theatre import *", FLASK, GUNICORN, BOOK_IN_THREADS)),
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

        terminal.type(re.search("`(paxos-rsm cert .*?)`", settings)[1])
        for number in (1, 2, 3):
            terminal.start(on_machine(number, "idle"))
        terminal.type(on_machine(1, "api"))
        assert terminal.type(on_machine(2, "program")) == "booked\ntaken\n"
