"""``examples/work_queue.py`` with real servers and workers, through kills of the leader."""

import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from examples.work_queue import WorkQueue
from tests.integration.conftest import ROOT
from tests.integration.waiting import TIMEOUT_S, eventually, same_state
from tests.support.forms import short_or_long

WORKER = """
import os, signal, sys
from examples.work_queue import work
from paxos_rsm import Client

def handle(text):
    if sys.argv[2] == "dies":
        os.kill(os.getpid(), signal.SIGKILL)
    os.write(1, text + b"\\n")

work(Client(sys.argv[1]), handle, visibility_ms=2000)
"""


class CountingQueue(WorkQueue):
    """Version 1 numbers its jobs without gaps, which shows that each ``put`` runs once."""

    code_version = 1


def test_no_job_is_lost_and_the_job_of_a_dead_worker_returns(new_cluster, tmp_path):
    cluster = new_cluster(machine=f"{__name__}:CountingQueue")
    cluster.start(timeout_s=TIMEOUT_S)
    client, handled, jobs = cluster.client(timeout_s=TIMEOUT_S), tmp_path / "handled", {}

    def put(text):
        jobs[int(client.submit(b"put " + text))] = text

    def start_worker(stack, fate):
        with handled.open("ab") as output:
            command = [sys.executable, "-c", WORKER, ",".join(cluster.endpoints), fate]
            worker = stack.enter_context(subprocess.Popen(command, cwd=ROOT, stdout=output))
        stack.callback(worker.kill)
        return worker

    for kill in range(short_or_long(1, 10)):
        with ExitStack() as stack, ThreadPoolExecutor(4) as producers:
            leader = cluster[cluster.wait_for_leader(TIMEOUT_S)]
            put(b"orphan-%d" % kill)
            assert start_worker(stack, "dies").wait(TIMEOUT_S) == -signal.SIGKILL
            size = handled.stat().st_size
            put(b"first-%d" % kill)
            start_worker(stack, "lives")
            eventually(lambda size=size: handled.stat().st_size > size, "running worker")
            puts = producers.map(put, [b"job-%d-%d" % (kill, number) for number in range(50)])
            next(puts)
            leader.kill()
            list(puts)
            cluster.start(timeout_s=TIMEOUT_S)
            eventually(lambda: client.query(b"counts") == b"0 ready, 0 taken", "empty queue")
    assert sorted(jobs) == list(range(1, len(jobs) + 1))
    assert set(handled.read_bytes().split()) == set(jobs.values())
    eventually(lambda: same_state(cluster), "equal states")
