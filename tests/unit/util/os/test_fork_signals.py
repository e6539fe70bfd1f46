"""A child of a server's user code handles signals as the child of a plain Python program does."""

import subprocess
import sys

import pytest

PARENT = """
import asyncio, os, signal, threading
from paxos_rsm.util.os.fork_signals import give_forks_default_signals

def in_child(work):
    if (child := os.fork()) == 0:
        os._exit(work())
    return child

def status_of(child):
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])

def terminated_at_once():
    child = in_child(signal.pause)
    os.kill(child, signal.SIGTERM)
    return status_of(child)

def has_defaults():
    handlers = [signal.getsignal(each) for each in (signal.SIGTERM, signal.SIGINT, signal.SIGUSR1)]
    blocked = signal.pthread_sigmask(signal.SIG_BLOCK, [])
    expected = [signal.SIG_DFL, signal.default_int_handler, print]
    return handlers == expected and not blocked and signal.set_wakeup_fd(-1) == -1

def keeps_own_handler_for_its_child():
    signal.signal(signal.SIGTERM, print)
    return status_of(in_child(lambda: signal.getsignal(signal.SIGTERM) is print))

def method():
    print({terminated_at_once() for _ in range(20)} == {-signal.SIGTERM})
    print(status_of(in_child(has_defaults)) == 1)
    print(status_of(in_child(keeps_own_handler_for_its_child)) == 1)
    print(not signal.pthread_sigmask(signal.SIG_BLOCK, []))

async def server():
    asyncio.get_running_loop().add_signal_handler(signal.SIGINT, print)
    signal.signal(signal.SIGTERM, print)
    signal.signal(signal.SIGUSR1, print)
    await asyncio.to_thread(method)
    print(signal.getsignal(signal.SIGTERM) is print)

give_forks_default_signals()
asyncio.run(server())
"""


@pytest.mark.slow
def test_only_children_get_the_defaults_and_lose_no_early_signal():
    assert subprocess.check_output([sys.executable, "-W", "ignore", "-c", PARENT]).split() == [b"True"] * 5
