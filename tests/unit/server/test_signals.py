"""What a process does at SIGHUP, from its terminal and from others, and what it shows of itself at SIGUSR1."""

import asyncio
import fcntl
import os
import signal
import subprocess
import sys
import termios

import pytest

from paxos_rsm.server.signals import log_tasks

HANG_UP = """
import asyncio
from paxos_rsm.server.signals import on_hang_up

async def main():
    ended = asyncio.Event()
    on_hang_up(end=ended.set, reload=lambda: print("reload", flush=True))
    print("ready", flush=True)
    await ended.wait()

asyncio.run(main())
print("ended in order")
"""


@pytest.mark.slow
@pytest.mark.parametrize("protection", ["", "nohup"])
def test_a_closed_terminal_ends_the_process_unless_nohup_protects_it(protection):
    """SIGHUP from another process means reload. SIGHUP from a closed terminal means stop."""
    terminal, its_end = os.openpty()

    def take_terminal():
        signal.signal(signal.SIGHUP, signal.SIG_DFL)  # pytest may run under nohup itself
        fcntl.ioctl(its_end, termios.TIOCSCTTY, 0)

    process = subprocess.Popen(
        [*protection.split(), sys.executable, "-c", HANG_UP],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        text=True,
        start_new_session=True,
        preexec_fn=take_terminal,
    )
    os.close(its_end)
    assert process.stdout.readline() == "ready\n"
    process.send_signal(signal.SIGHUP)
    assert process.stdout.readline() == "reload\n"
    os.close(terminal)
    assert process.stdout.readline() == ("reload\n" if protection else "ended in order\n")
    process.kill()
    process.communicate()


STUCK = """
import asyncio, sys
from paxos_rsm.server.signals import show_on_signal

def stuck():
    print("stuck", flush=True)
    sys.stdin.read()

async def main():
    show_on_signal()
    stuck()
    await asyncio.Event().wait()

asyncio.run(main())
"""


def test_a_stuck_event_loop_is_shown_at_once_and_its_tasks_later():
    process = subprocess.Popen(
        [sys.executable, "-c", STUCK],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )
    with process:
        try:
            assert process.stdout.readline() == "stuck\n"
            process.send_signal(signal.SIGUSR1)
            assert any("in stuck" in line for line in iter(process.stderr.readline, ""))
            process.stdin.close()
            assert any("waiting" in line for line in iter(process.stderr.readline, ""))
        finally:
            process.kill()


async def test_tasks_with_the_same_stack_share_a_log_line(caplog):
    never = asyncio.Event()

    async def inner():
        await never.wait()

    async def outer():
        await inner()

    waiting = [asyncio.create_task(outer()) for _ in range(3)]
    await asyncio.sleep(0)
    log_tasks()
    _, first, *_ = (vars(record) for record in caplog.records)
    assert first["tasks"] == 3
    functions = [part.split(":")[0].rpartition(".")[2] for part in first["at"].split(" > ")]
    assert functions == ["outer", "inner", "wait"]
    for task in waiting:
        task.cancel()
