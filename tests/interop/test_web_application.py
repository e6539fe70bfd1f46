"""``examples/web.py`` on three machines, each with gunicorn and four workers, sells each seat once whatever fails."""

import asyncio
import itertools
import os
import signal
from collections import Counter, defaultdict
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from urllib.parse import urlencode

import pytest

from examples.web import Seats
from paxos_rsm import AsyncClient
from paxos_rsm.testing.local.ports import PortHolder, port_is_free
from tests.interop.processes import running, wait_for_port
from tests.interop.programs import ROOT, web_python
from tests.support.forms import LONG

MACHINES = (0, 1, 2)
VISITORS = 8
MISSED = 6_000 if LONG else 300
"""Requests that the others answer while a machine is away."""
BOOKED, TAKEN, BUSY = 303, 409, 503
NEW_CODE = '''
    @command
    def free(self, seat: int) -> None:
        """Frees a seat."""
        self.guests[seat] = ""

    @query
    def plan'''


class Machine:
    """A machine of the application: its folder, its ports and its processes."""

    def __init__(self, number, folder, ports, members):
        self.folder = folder / f"web{number}"
        self.port, self.client_port, peer_port = ports
        self.environment = {
            "PAXOS_RSM_NAME": f"web{number}",
            "PAXOS_RSM_DATA_DIR": str(self.folder / "data"),
            "PAXOS_RSM_LISTEN_CLIENT_URLS": f"http://127.0.0.1:{self.client_port}",
            "PAXOS_RSM_LISTEN_PEER_URLS": f"http://127.0.0.1:{peer_port}",
            "PAXOS_RSM_INITIAL_CLUSTER": members,
        }
        self.gunicorn = None
        self.folder.mkdir()
        self.install()

    def install(self, change=("", "")):
        """Deploys the example with many seats, and with another change."""
        source = (ROOT / "examples" / "web.py").read_text()
        new = self.folder / "new"
        new.write_text(source.replace("range(1, 11)", "range(1, 200_000)").replace(*change))
        new.rename(self.folder / "web.py")

    @asynccontextmanager
    async def running(self):
        options = ["--workers", "4", "--worker-class", "aiohttp.GunicornWebWorker", "--max-requests", "100"]
        where = ["--chdir", str(self.folder), "--bind", f"127.0.0.1:{self.port}"]
        program = str(Path(web_python()).with_name("gunicorn"))
        async with running(
            program, "web:application", *options, *where, environment=self.environment
        ) as self.gunicorn:
            yield

    def workers(self):
        children = Path(f"/proc/{self.gunicorn.pid}/task/{self.gunicorn.pid}/children")
        return [int(each) for each in children.read_text().split()]

    def server(self):
        return int((self.folder / "data" / "LOCK").read_text() or 0)

    async def another_server(self, server):
        """Waits until the workers have replaced the server."""
        while self.server() in (0, server):  # noqa: ASYNC110
            await asyncio.sleep(0.02)
        await wait_for_port(self.gunicorn, self.client_port)

    def send(self, number):
        """Sends a signal to all processes of the machine."""
        for pid in (*self.workers(), self.server(), self.gunicorn.pid):
            with suppress(ProcessLookupError):
                os.kill(pid, number)

    def book(self, seat, guest):
        """Returns the status and the text of the answer."""
        connection = HTTPConnection("127.0.0.1", self.port, timeout=120)
        try:
            form = urlencode({"seat": seat, "guest": guest})
            connection.request("POST", "/", form, {"Content-Type": "application/x-www-form-urlencoded"})
            answer = connection.getresponse()
            return answer.status, answer.read().decode()
        finally:
            connection.close()

    async def plan(self):
        async with AsyncClient(f"127.0.0.1:{self.client_port}", timeout_s=60) as client:
            return await client.object(Seats).call(Seats.plan)


class Visitors:
    """Visitors who book seats. Two guests want each seat."""

    def __init__(self, machines):
        self.open = list(machines)
        """The machines that visitors are sent to."""
        self.away = None
        """The machine that was paused. Its answers to calls from before may come too late."""
        self.statuses = Counter()
        self.guests = defaultdict(set)
        """Who was told that he has the seat."""
        self._wishes = itertools.count(2)
        self._is_over = False

    async def visit(self):
        while not self._is_over:
            wish = next(self._wishes)
            seat, guest = wish // 2, f"guest {wish}"
            status = await self._book(wish, seat, guest)
            self.statuses[status] += 1
            if status == BOOKED:
                self.guests[seat].add(guest)

    async def _book(self, wish, seat, guest):
        """Books a seat. Like a browser, tries again if the connection is lost because a worker was killed."""
        while True:
            machine = self.open[wish % len(self.open)]
            try:
                status, _ = await asyncio.to_thread(machine.book, seat, guest)
            except (OSError, HTTPException):
                assert machine.gunicorn.returncode is None, "the web server has ended"
                await asyncio.sleep(0.02)
            else:
                if status != BUSY or machine is not self.away:
                    return status

    async def more(self, requests):
        """Waits until there were so many more answers."""
        until = self.statuses.total() + requests
        while self.statuses.total() < until:  # noqa: ASYNC110
            await asyncio.sleep(0.02)

    def leave(self):
        self._is_over = True


@pytest.fixture
async def machines(tmp_path):
    """Three running machines that form one cluster."""
    with PortHolder() as ports:
        taken = [ports.take(3) for _ in MACHINES]
        members = ",".join(f"web{each}=http://127.0.0.1:{taken[each][2]}" for each in MACHINES)
        machines = [Machine(each, tmp_path, taken[each], members) for each in MACHINES]
        async with AsyncExitStack() as stack:
            for each in machines:
                await stack.enter_async_context(each.running())
            yield machines
            for each in machines:
                each.send(signal.SIGCONT)  # after a failure
        while not all(port_is_free(each.client_port) for each in machines):  # noqa: ASYNC110
            await asyncio.sleep(0.02)


@pytest.mark.timeout(1_800)
async def test_each_seat_is_sold_once_whatever_fails(machines, tell):
    visitors = Visitors(machines)
    async with asyncio.TaskGroup() as group:
        for _ in range(VISITORS):
            group.create_task(visitors.visit())
        await visitors.more(100)

        # Kills a worker and the server of each machine.
        for machine in machines:
            os.kill(machine.workers()[0], signal.SIGKILL)
            killed = machine.server()
            os.kill(killed, signal.SIGKILL)
            await machine.another_server(killed)
            await visitors.more(100)

        # Deploys new code on each machine.
        for machine in machines:
            earlier = machine.server()
            machine.install(("\n    @query\n    def plan", NEW_CODE))
            machine.gunicorn.send_signal(signal.SIGHUP)
            await machine.another_server(earlier)
            await visitors.more(100)

        # Pauses a whole machine for a while.
        away = visitors.away = visitors.open.pop()
        away.send(signal.SIGSTOP)
        await visitors.more(MISSED)
        away.send(signal.SIGCONT)
        visitors.open.append(away)
        await visitors.more(100)
        visitors.leave()

    # Each sold seat has one guest, and all machines agree.
    tell(f"answers of the web application: {dict(visitors.statuses)}")
    assert visitors.statuses.keys() == {BOOKED, TAKEN}
    sold = {seat: guests.pop() for seat, guests in visitors.guests.items() if len(guests) == 1}
    assert len(sold) == visitors.statuses[BOOKED]
    for machine in machines:
        assert sold.items() <= (await machine.plan()).items()

    # Without a majority, the application asks the visitor to try again.
    for machine in machines[1:]:
        os.kill(machine.server(), signal.SIGSTOP)
    status, text = await asyncio.to_thread(machines[0].book, 199_999, "Ann")
    assert status == BUSY
    assert text.endswith("Please try again")
