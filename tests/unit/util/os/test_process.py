"""A process without standard streams, without a home, and with a supervisor that repeats SIGTERM."""

import os
import pwd
import signal
import subprocess
import sys

import pytest

from paxos_rsm.cli.shell import default_history
from paxos_rsm.config import load_config
from paxos_rsm.errors import ConfigError

TWICE = """
import signal, sys
from paxos_rsm.util.os import process
process.REPEAT_S = float(sys.argv[1])
with process.on_sigterm(lambda: print("stopping", flush=True)):
    signal.raise_signal(signal.SIGTERM)
    signal.raise_signal(signal.SIGTERM)
signal.raise_signal(signal.SIGTERM)
"""


@pytest.mark.parametrize(("repeat_s", "status"), [(600, 0), (0, -signal.SIGTERM)])
def test_a_repeated_sigterm_counts_as_one_and_a_later_one_ends_the_process(repeat_s, status):
    """Signals within ``repeat_s`` seconds of the first count as the same request to stop."""
    done = subprocess.run([sys.executable, "-c", TWICE, str(repeat_s)], capture_output=True, check=False)
    assert (done.returncode, done.stdout) == (status, b"stopping\n")


WORKER_WITH_POOL = """
import multiprocessing, threading
from concurrent.futures import ThreadPoolExecutor
from paxos_rsm.util.os.process import at_end_of_worker

def work():
    threading.main_thread().join(30)
    print("work", flush=True)

def worker():
    global pool  # it is never shut down
    at_end_of_worker(lambda: print("end", flush=True))
    pool = ThreadPoolExecutor()
    pool.submit(print, "pool", flush=True).result()
    threading.Thread(target=work).start()

multiprocessing.get_context("fork").Process(target=worker).start()
"""


def test_the_end_of_a_worker_comes_after_its_threads_even_with_an_idle_pool():
    done = subprocess.run(
        [sys.executable, "-c", WORKER_WITH_POOL], capture_output=True, timeout=60, check=True
    )
    assert done.stdout.split() == [b"pool", b"work", b"end"]


@pytest.mark.slow
def test_a_command_runs_without_standard_streams():
    command = ["sh", "-c", 'exec "$0" -m paxos_rsm --help <&- >&- 2>&-', sys.executable]
    assert subprocess.run(command, check=False).returncode == 0


def test_a_user_without_a_home_has_no_history_and_learns_why_a_tilde_fails(monkeypatch):
    for name in {"HOME", "XDG_STATE_HOME"} & set(os.environ):
        monkeypatch.delenv(name)
    monkeypatch.setattr(pwd, "getpwuid", {}.__getitem__)
    assert default_history() is None
    with pytest.raises(ConfigError, match="give the full path, or set HOME"):
        _ = load_config({"data_dir": "~/data"}, {}).directory
