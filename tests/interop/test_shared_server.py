"""The workers of web servers and of Celery share a server, which ends after them. So do the kernels of a notebook."""

import asyncio
import os
import re
import signal
from pathlib import Path
from urllib.error import HTTPError, URLError
from urllib.parse import urlencode
from urllib.request import urlopen

import pytest

from paxos_rsm import AsyncClient
from paxos_rsm.testing.local.ports import PortHolder, port_is_free
from tests.integration.manual.theatre import theatre_file
from tests.interop.processes import run, running, wait_for_port
from tests.interop.programs import ROOT, Unavailable, web_python
from tests.interop.shared_state import Counter

PROGRAM = "tests.interop.shared_counter"
GUNICORN = ("gunicorn", "--workers", "3", "--bind", "{address}", f"{PROGRAM}:flask")
WEB_SERVERS = {
    "gunicorn": GUNICORN,
    "gunicorn --preload": (*GUNICORN, "--preload"),
    "gunicorn gthread": (*GUNICORN, "--worker-class", "gthread", "--threads", "4"),
    "gunicorn gevent": (*GUNICORN, "--worker-class", "gevent"),
    "gunicorn gevent --preload": (*GUNICORN, "--worker-class", "gevent", "--preload"),
    "gunicorn --max-requests": (*GUNICORN, "--max-requests", "5"),
    "gunicorn with Django": ("gunicorn", "--workers", "2", "--bind", "{address}", f"{PROGRAM}:django"),
    "uvicorn": ("uvicorn", "--workers", "3", "--port", "{port}", f"{PROGRAM}:fastapi"),
    "hypercorn": ("hypercorn", "--workers", "3", "--bind", "{address}", f"{PROGRAM}:fastapi"),
}
CALLS = 40
NEW_COMMAND = """
    @command
    def change(self, seat: int, guest: str) -> None:
        self.guests[seat] = guest

server ="""
NOTEBOOK = f"""
from jupyter_client.manager import start_new_kernel
manager, client = start_new_kernel()
for _ in range(2):
    client.execute_interactive("from {PROGRAM} import Counter, counter; print(counter.call(Counter.add))")
    manager.restart_kernel()
    client.wait_for_ready()
client.stop_channels()
manager.shutdown_kernel()
"""


class Application:
    """The settings of an application with one machine."""

    def __init__(self, folder, ports):
        self.port, self.client_port, peer_port = ports
        self.data = folder / "data"
        self.environment = {
            "PAXOS_RSM_DATA_DIR": str(self.data),
            "PAXOS_RSM_LISTEN_CLIENT_URLS": f"http://127.0.0.1:{self.client_port}",
            "PAXOS_RSM_LISTEN_PEER_URLS": f"http://127.0.0.1:{peer_port}",
            "BROKER": str(folder),
            "LINGER_S": "0.5",
        }

    def running(self, command, *runner):
        """Returns a context manager that runs a web server's command, optionally under ``runner``."""
        known = {"port": self.port, "address": f"127.0.0.1:{self.port}"}
        line = [each.format_map(known) for each in command]
        program = Path(web_python()).with_name(line[0])
        return running(*runner, str(program), *line[1:], environment=self.environment)

    def server(self):
        """Returns the process id of the server."""
        return int((self.data / "LOCK").read_text())

    async def get(self):
        """Visits the page. Returns the process id of the worker and the count. Like a browser, tries again."""
        while True:
            try:
                with await asyncio.to_thread(urlopen, f"http://127.0.0.1:{self.port}/", None, 60) as answer:
                    pid, count = answer.read().decode().strip('"').split()
                    return int(pid), int(count)
            except (URLError, ConnectionError):
                await asyncio.sleep(0.02)

    async def visit(self, calls=CALLS):
        """Visits the page, several times at once. Returns the workers, and the counts in order."""
        answers = []
        while len(answers) < calls:
            answers += await asyncio.gather(*(self.get() for _ in range(8)))
        return {pid for pid, _ in answers}, sorted(count for _, count in answers)

    async def replaced(self, workers):
        """Waits until none of these workers answers any more."""
        answering = workers
        while answering & workers:
            answering, _ = await self.visit(8)


@pytest.fixture
async def application(tmp_path):
    """An application with free ports. After the test, its server must end by itself."""
    with PortHolder() as ports:
        application = Application(tmp_path, ports.take(3))
        yield application
        while not port_is_free(application.client_port):  # noqa: ASYNC110
            await asyncio.sleep(0.02)


@pytest.mark.parametrize("name", WEB_SERVERS)
async def test_workers_share_a_server(application, name):
    """Each request increments one shared counter, so the counts of all workers have no gap and no duplicate."""
    async with application.running(WEB_SERVERS[name]):
        workers, counts = await application.visit()
        while len(workers) == 1:  # the others are still starting
            more_workers, more_counts = await application.visit(8)
            workers, counts = workers | more_workers, counts + more_counts
        assert counts == list(range(1, len(counts) + 1))


@pytest.fixture
async def lasting(application):
    """An application whose server does not end before the test does, however slowly new workers start."""
    application.environment["LINGER_S"] = "60"
    yield application
    os.kill(application.server(), signal.SIGTERM)


async def test_a_reload_finds_the_server_running(lasting):
    async with lasting.running(GUNICORN) as gunicorn:
        before, _ = await lasting.visit()
        server = lasting.server()
        gunicorn.send_signal(signal.SIGHUP)
        await lasting.replaced(before)
        assert lasting.server() == server


async def test_the_server_survives_a_binary_upgrade_of_gunicorn(lasting, tmp_path):
    async with lasting.running((*GUNICORN, "--pid", str(tmp_path / "pid"))) as gunicorn:
        before, _ = await lasting.visit()
        server = lasting.server()
        gunicorn.send_signal(signal.SIGUSR2)
        successor = tmp_path / "pid.2"
        while not successor.exists() or not successor.read_text():
            await lasting.visit(8)
        pid = int(successor.read_text())
        try:
            gunicorn.terminate()
            await lasting.replaced(before)
            assert lasting.server() == server
        finally:
            os.kill(pid, signal.SIGTERM)


async def test_systemd_ends_all_processes_at_once(application):
    async with application.running(GUNICORN) as gunicorn:
        workers, _ = await application.visit()
        server = application.server()
        for pid in (server, *workers, gunicorn.pid):
            os.kill(pid, signal.SIGTERM)
        await gunicorn.communicate()
    assert application.server() == server, "no worker has started another one"


async def test_the_server_ends_with_its_container(application):
    if os.geteuid() != 0:
        raise Unavailable("only root can create a namespace for processes")
    container = ("unshare", "--pid", "--fork", "--kill-child", "--mount-proc")
    async with application.running(GUNICORN, *container) as unshare:
        _, counts = await application.visit()
        assert counts == list(range(1, CALLS + 1))
        _, children = await run("pgrep", "--parent", str(unshare.pid))
        os.kill(int(children), signal.SIGTERM)
        await unshare.communicate()
    assert port_is_free(application.client_port)


async def test_the_kernels_of_a_notebook_use_the_same_state(application):
    code, output = await run(web_python(), "-c", NOTEBOOK, environment=application.environment)
    assert code == 0, output
    assert re.findall(r"^\d+$", output, re.MULTILINE) == ["1", "2"]


@pytest.mark.parametrize("name", ["uvicorn", "gunicorn", "uvicorn --reload", "gunicorn --reload"])
async def test_the_theatre_example(application, tmp_path, name):
    files = "theatre.py", "api.py", "program.py", "gunicorn.conf.py"
    theatre, fastapi, flask, gunicorn_conf = map(theatre_file, files)
    program = fastapi if "uvicorn" in name else flask
    (tmp_path / "theatre.py").write_text(theatre)
    (tmp_path / "program.py").write_text(program)
    (tmp_path / "gunicorn.conf.py").write_text(gunicorn_conf)
    commands = {
        "uvicorn": ("--workers", "2", "--port", "{port}", "--app-dir", str(tmp_path)),
        "gunicorn": ("--preload", "--bind", "{address}", "-c", str(tmp_path / "gunicorn.conf.py")),
        "uvicorn --reload": ("--reload-dir", str(tmp_path), "--port", "{port}", "--app-dir", str(tmp_path)),
        "gunicorn --reload": ("--bind", "{address}", "-c", str(tmp_path / "gunicorn.conf.py")),
    }
    application.environment["PYTHONPATH"] = f"{ROOT}:{tmp_path}"

    def book(guest):
        form = urlencode({"guest": guest})
        url = f"http://127.0.0.1:{application.port}/seats/3?{form}"
        try:
            return urlopen(url, form.encode(), 60).status
        except HTTPError as error:
            return error.code

    async with application.running((*name.split(), *commands[name], "program:app")) as web_server:
        # `port_is_free` would not do here: its probe occupies the port, so a starting server may fail to listen.
        await wait_for_port(web_server, application.client_port)  # the server starts without a call
        await wait_for_port(web_server, application.port)
        assert await asyncio.to_thread(book, "Ann") == 200
        assert await asyncio.to_thread(book, "Bob") == 500  # the seat is taken

        # After a reload, the new command lets Bob take the seat.
        if "--reload" in name:
            (tmp_path / "theatre.py").write_text(theatre.replace("\nserver =", NEW_COMMAND))
            (tmp_path / "program.py").write_text(program.replace("Seats.book", "Seats.change"))
            while await asyncio.to_thread(book, "Bob") != 200:  # noqa: ASYNC110
                await asyncio.sleep(0.02)


async def test_celery_workers_share_a_server(application):
    worker = ("celery", "-A", f"{PROGRAM}:celery", "worker", "--pool", "prefork", "--concurrency", "3")
    async with application.running(worker):
        calls = f"from {PROGRAM} import count_later; [count_later.delay() for _ in range({CALLS})]"
        assert await run(web_python(), "-c", calls, environment=application.environment) == (0, "")
        async with AsyncClient(f"127.0.0.1:{application.client_port}", timeout_s=60) as client:
            await client.object(Counter).wait_for(Counter.has_counted, CALLS)
