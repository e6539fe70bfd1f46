"""The table "When a client or a process ends" of docs/reference/client.md."""

import subprocess
import sys
import threading

import pytest

from paxos_rsm import Client
from paxos_rsm.client import background
from paxos_rsm.recipes import Semaphore
from tests.integration.waiting import TIMEOUT_S, eventually

EVERYTHING, LEASE = {b"lock", b"election", b"lease"}, {b"lease"}


@pytest.fixture(scope="module")
def cluster(new_shared_cluster):
    """One server with a semaphore object."""
    cluster = new_shared_cluster(1, objects={"places": Semaphore})
    cluster.start()
    return cluster


@pytest.mark.parametrize(
    ("ending", "printed", "remaining"),
    [
        ("dropped", "kept", EVERYTHING),
        ("dropped_in_loop", "kept", EVERYTHING),
        ("closed", "lost", LEASE),
        ("returns", "lost", LEASE),
        ("raises", "lost", LEASE),
        ("sigterm_with_handler", "lost", LEASE),
        ("sigterm", "", EVERYTHING),
        ("worker", "kept", LEASE),  # prints while its last thread runs
        ("end_of_run", "lost", LEASE),
        ("stopped_loop", "lost", set()),  # its lock has another name
        ("closed_loop", "lost", EVERYTHING),
    ],
)
def test_a_lock_stays_held_or_its_holder_learns_of_the_loss(cluster, ending, printed, remaining):
    """ending_program.py takes a lock, an election and a lease, and then ends as ``ending`` says.

    It prints whether it has kept or lost them. ``remaining`` are the keys that the cluster has afterwards.
    """
    program = [sys.executable, "-m", "tests.integration.client.ending_program", *cluster.endpoints, ending]
    done = subprocess.run(program, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert (done.stdout.strip(), done.stderr) == (printed, "")
    with Client(cluster.endpoints, timeout_s=TIMEOUT_S) as kv:
        assert {each.key.partition(b"/")[0] for each in kv.namespace(f"{ending}/").scan()} == remaining


def test_an_unreferenced_client_stops_its_thread_when_its_last_lock_is_lost(cluster, monkeypatch):
    monkeypatch.setattr(background, "POLL_INTERVAL_S", 0.01)
    before = set(threading.enumerate())
    lock = Client(cluster.endpoints, timeout_s=TIMEOUT_S).lock("last", ttl_s=600)
    lock.acquire()
    (thread,), lost = set(threading.enumerate()) - before, lock.lost
    del lock
    with Client(cluster.endpoints, timeout_s=TIMEOUT_S) as kv:
        assert kv.delete(prefix="last/") == 1
    assert lost.wait(TIMEOUT_S)
    eventually(lambda: not thread.is_alive(), "end of the client's thread")
