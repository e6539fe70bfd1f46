"""Runs the examples of docs/keys/recipes.md while servers and holders are killed, and checks what the page promises.

Only the intervals differ from the page. The module ``myapp`` records each piece of work, and holds a file lock
meanwhile. So the kernel decides whether two pieces overlap, and frees the file lock of a killed process.
"""

import os
import signal
import sys
from collections import Counter
from contextlib import ExitStack, closing, contextmanager, suppress
from http.client import HTTPConnection, HTTPException
from typing import NamedTuple

from paxos_rsm.testing import LocalCluster, PortHolder
from tests.integration.terminal import Terminal, typed
from tests.integration.waiting import eventually
from tests.manual import ROOT, blocks

PAGE = "docs/keys/recipes.md"
EDITS = {'"schedule": 60': '"schedule": 0.3', "30 2 * * *": "* * * * * *", "0 * * * * ": ""}
WEB_WORKERS = 4
PARTITIONS = 12

MYAPP = '''
import asyncio, fcntl, os, time
from types import SimpleNamespace

def record(kind, detail=""):
    with open("records", "a") as file:
        file.write(f"{kind} {os.getpid()} {detail}\\n")

def exclusive(name):
    file = open(f"{name}.lock", "w")
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        record("overlap", name)
    return file

def work(kind, detail=""):
    """Lasts as long as the file "slow" exists."""
    with exclusive(kind):
        is_slow = os.path.exists("slow")
        record(f"slow-{kind}" if is_slow else kind, detail)
        while is_slow and os.path.exists("slow"):
            time.sleep(0.02)

def import_orders():
    work("sync")

def send_report(scheduled_at):
    work("report", scheduled_at)

def send_mail(address):
    if address == "ann@example.com":
        work("mail", address)
    else:
        record("mail", address)

def due_customers():
    return [SimpleNamespace(id=number) for number in range(12)]

def charge(customer, token):
    with exclusive(f"customer-{customer.id}"):
        record("charge", f"{customer.id} {token}")
        time.sleep(0.2)

async def export_orders(token):
    """Lasts until the test creates the file "end-TOKEN"."""
    record("export", f"begin {token}")
    while not os.path.exists(f"end-{token}"):
        await asyncio.sleep(0.02)
    record("export", f"end {token}")

def failed(exception, **_):
    record("failure", type(exception).__name__)
'''
GUNICORN_SETTINGS = """
import os

bind = "127.0.0.1:{port}"

def post_worker_init(worker):
    app = worker.wsgi
    worker.wsgi = lambda request, start: app(
        request, lambda status, headers: start(status, [*headers, ("Worker", str(os.getpid()))])
    )
"""


class Record(NamedTuple):
    kind: str
    pid: int
    detail: str


class Site(Terminal):
    """A folder with the files of the page, and three servers."""

    def __init__(self, folder, cluster):
        super().__init__(folder, endpoints=",".join(cluster.endpoints))
        self.environment["PYTHONPATH"] = f"{ROOT}{os.pathsep}{folder}"
        self.cluster = cluster
        self._lines = []
        for file, _, text in blocks(PAGE):
            for long, short in EDITS.items():
                text = text.replace(long, short)
            if file:
                self.write(file, text)
            else:
                self._lines += typed(text)
        self.write("myapp.py", MYAPP)
        self.write("records", "")

    def write(self, name, text):
        path = self.folder / name
        path.parent.mkdir(exist_ok=True)
        path.write_text(text)
        path.chmod(0o755)

    def line(self, beginning):
        """Returns a command of the page."""
        (found,) = (line for line in self._lines if line.startswith(beginning))
        return found

    def launch(self, line):
        return self.start(f"exec {line}")[0]

    def records(self, kind):
        lines = (line.split(" ", 2) for line in (self.folder / "records").read_text().split("\n")[:-1])
        return [Record(kind, int(pid), detail) for found, pid, detail in lines if found == kind]

    def next(self, kind, count=1, where=lambda _: True):
        """Waits for ``count`` new records. Returns the last one."""
        seen = len(self.records(kind))

        def enough():
            assert not self.records("overlap"), self.records("overlap")
            return list(filter(where, self.records(kind)[seen:]))[count - 1 :]

        return eventually(enough, f"record of {kind}")[0]

    @contextmanager
    def slow(self, kind):
        """Yields the record of a piece of work that lasts until the block ends."""
        seen = len(self.records(f"slow-{kind}"))
        self.write("slow", "")
        yield eventually(lambda: self.records(f"slow-{kind}")[seen:], f"slow {kind}")[0]
        (self.folder / "slow").unlink()

    def wait_for_contenders(self, name, count):
        with self.cluster.client(timeout_s=60) as kv:
            eventually(lambda: len(kv.range(prefix=f"{name}/")) >= count, f"{count} contenders for {name}")

    @contextmanager
    def without_leading_server(self):
        server = self.cluster[self.cluster.wait_for_leader()]
        server.kill()
        yield
        server.start()

    @contextmanager
    def outage(self):
        self.cluster.kill()
        yield
        self.cluster.start()


@contextmanager
def new_site(folder):
    with LocalCluster(3) as cluster, closing(Site(folder, cluster)) as site:
        try:
            yield site
            assert not site.records("overlap"), site.records("overlap")
        finally:
            for output in sorted(folder.glob("output-*")):  # pytest shows it after a failure
                sys.stdout.write(f"---- {output.name}\n{output.read_text()[-3000:]}\n")


def pages(port):
    """Returns the page by worker. Each open connection occupies one worker, so that all of them answer."""
    found = {}
    with suppress(OSError, HTTPException), ExitStack() as stack:
        connections = [HTTPConnection("127.0.0.1", port, timeout=60) for _ in range(WEB_WORKERS)]
        for connection in connections:
            stack.enter_context(closing(connection)).connect()
        for connection in reversed(connections):
            connection.request("GET", "/")
            with connection.getresponse() as response:
                assert response.status == 200
                found[int(response.headers["Worker"])] = response.read().decode()
    return found


def every_web_worker_sees_a_changed_flag(site):
    def all_show(text):
        """Returns the workers."""

        def workers():
            found = pages(port)
            return list(found.values()) == [text] * WEB_WORKERS and list(found)

        return eventually(workers, f"{text!r} from all workers")

    enable = f"{site.line('paxos-rsm put flags/')} --command-timeout 60s"
    with PortHolder() as holder:
        (port,) = holder.take(1)
        site.write("gunicorn.conf.py", GUNICORN_SETTINGS.format(port=port))
        site.type(enable)
        site.launch(site.line("gunicorn"))
        killed, *_ = all_show("new shop")
        with site.outage():
            os.kill(killed, signal.SIGKILL)
            assert killed not in all_show("new shop")
        site.type(enable.replace("true", "false"))
        killed, *survivors = all_show("old shop")
        with site.without_leading_server():
            os.kill(killed, signal.SIGKILL)
            site.type(enable)
            assert set(survivors) < set(all_show("new shop")) - {killed}
            site.type("paxos-rsm del flags/beta --command-timeout 60s")
            all_show("old shop")


def the_web_application_starts_during_an_outage(site):
    def all_show(text):
        eventually(lambda: list(pages(port).values()) == [text] * WEB_WORKERS, f"{text!r} from all workers")

    with PortHolder() as holder:
        (port,) = holder.take(1)
        site.write("gunicorn.conf.py", GUNICORN_SETTINGS.format(port=port))
        site.type(f"{site.line('paxos-rsm put flags/')} --command-timeout 60s")
        with site.outage():
            site.launch(site.line("gunicorn"))
            all_show("old shop")
        all_show("new shop")


def the_task_never_overlaps(site):
    site.launch(site.line("celery -A tasks beat"))
    for _ in range(2):
        site.launch(site.line("celery -A tasks worker"))
    site.next("sync", 2)
    with site.without_leading_server():
        with site.slow("sync") as holder:
            site.next("failure", 3, lambda each: each.detail == "Busy")
            os.kill(holder.pid, signal.SIGKILL)
            site.next("slow-sync", where=lambda each: each.pid != holder.pid)
        site.next("sync", 2)


def each_interval_has_one_report(site):
    for _ in range(2):
        site.launch("python cron.py")
    site.next("report", 2)
    with site.without_leading_server():
        with site.slow("report") as killed:
            os.kill(killed.pid, signal.SIGKILL)
            repeated = site.next("slow-report")
        site.next("report", 2)
    assert repeated.pid != killed.pid
    assert repeated.detail == killed.detail
    times = [float(each.detail) for each in site.records("report")]
    assert times == sorted(set(times) - {float(killed.detail)}), times


def one_machine_runs_the_crontab_line(site):
    site.write("report.sh", "#!/bin/sh\necho script $$ ran >> records\n")
    line = site.line("paxos-rsm lock --every").replace("1h", "876000h")  # no interval ends during the test
    machines = [site.launch(line) for _ in range(2)]
    assert [each.wait() for each in machines] == [0, 0]
    site.type(line)
    assert len(site.records("script")) == 1, site.records("script")


def customers_are_spread_evenly(site):
    def share(*workers):
        seen = len(site.records("charge"))
        expected = {each.pid: PARTITIONS // len(workers) for each in workers}

        def is_even():
            owners = {each.detail.split()[0]: each.pid for each in site.records("charge")[seen:]}
            return Counter(owners.values()) == expected

        eventually(is_even, f"even shares of {len(workers)} workers")

    killed, ended, last = (site.launch("python billing.py") for _ in range(3))
    share(killed, ended, last)
    with site.without_leading_server():
        killed.kill()
        share(ended, last)
    ended.terminate()
    assert ended.wait() == 0
    share(last)
    holds = {}
    for each in site.records("charge"):
        customer, token = map(int, each.detail.split())
        before = holds.get(customer, (0, 0))
        assert (token, each.pid) == before or token > before[0], (before, each)
        holds[customer] = token, each.pid


def the_queue_loses_no_job(site):
    """Two workers do each job once. If one of them is killed during a job, the other repeats it."""
    workers = [site.launch(site.line("python mailer.py")) for _ in range(2)]
    addresses = [f"user{number}@example.com" for number in range(10)]
    with site.cluster.client(timeout_s=60) as kv:
        for number, address in enumerate(addresses):
            kv.put(f"queue/{number}", address)
        eventually(lambda: not kv.range(prefix="queue/"), "an empty queue")
        assert sorted(mail.detail for mail in site.records("mail")) == addresses

        site.write("slow", "")
        site.type(f"{site.line('paxos-rsm put queue/')} --command-timeout 1m --dial-timeout 1m")
        (begun,) = eventually(lambda: site.records("slow-mail"), "a job in progress")
        (busy,) = (worker for worker in workers if worker.pid == begun.pid)
        site.kill(busy)
        (site.folder / "slow").unlink()
        eventually(lambda: not kv.range(prefix="queue/"), "the repeated job")
    repeated = site.records("mail")[-1]
    assert repeated.detail == begun.detail
    assert repeated.pid != begun.pid
