"""What a program may use in a simulated world. There is a story for each row of the table in surroundings.py."""

import asyncio
import datetime
import os
import random
import secrets
import socket
import subprocess
import threading
import time
import uuid
from pathlib import Path

import grpc
import pytest

from paxos_rsm import Client
from paxos_rsm.testing.world.not_simulated import NotSimulated
from tests.unit.testing.world.worlds import play


def default_clock(clock=time.monotonic):
    """Reads a clock that is a default argument."""
    return clock()


def default_calendar(calendar=datetime.datetime):
    """Reads a calendar that is a default argument."""
    return calendar.now()


def clocks():
    """Returns the time of every clock in seconds."""
    return [
        default_clock(),
        time.time(),
        time.monotonic(),
        time.perf_counter(),
        time.time_ns() / 1e9,
        time.monotonic_ns() / 1e9,
        time.clock_gettime(time.CLOCK_MONOTONIC),
    ]


async def clocks_show_simulated_time(world):
    before = clocks()
    today = default_calendar()
    await world.sleep(1_800)
    assert {round(now - then) for now, then in zip(clocks(), before, strict=True)} == {1_800}
    assert round((datetime.datetime.now() - today).total_seconds()) == 1_800
    assert datetime.datetime.now(datetime.UTC).year == datetime.date.today().year == 2026
    assert isinstance(datetime.datetime.fromtimestamp(0, datetime.UTC), datetime.datetime)


async def processor_time_does_not_depend_on_the_real_machine(_world):
    readings = [time.thread_time(), time.process_time(), time.thread_time_ns() / 1e9]
    assert [round(reading - readings[0], 6) for reading in readings] == [0, 0.001, 0.002]


async def functions_for_a_thread_run_at_once(_world):
    assert await asyncio.to_thread(threading.get_ident) == threading.get_ident()
    with pytest.raises(ZeroDivisionError):
        await asyncio.to_thread(lambda: 1 // 0)


async def files_can_be_read(_world):
    assert "each row of the table" in await asyncio.to_thread(Path(__file__).read_text)


async def unsupported_calls_are_refused_with_their_line(_world):
    for use, message in (
        (lambda: time.sleep(1), "await asyncio.sleep"),
        (lambda: threading.Thread(target=print).start(), "one event loop and no threads"),
        (lambda: Client("localhost:2379").get("key"), "use asyncio and AsyncClient"),
        (
            lambda: socket.create_connection(("localhost", 2379)),
            "can only use sockets through the event loop",
        ),
        (lambda: os.fork(), "cannot start processes"),
        (lambda: subprocess.run(["true"], check=True), "cannot start processes"),
        (lambda: grpc.insecure_channel("localhost:2379"), "use AsyncClient"),
    ):
        with pytest.raises(NotSimulated, match=rf"test_surroundings\.py:\d+: .*{message}"):
            use()


def test_clocks_threads_and_files_are_simulated_and_other_calls_are_refused():
    play(
        clocks_show_simulated_time,
        processor_time_does_not_depend_on_the_real_machine,
        functions_for_a_thread_run_at_once,
        files_can_be_read,
        unsupported_calls_are_refused_with_their_line,
    )


def test_a_machine_has_its_own_clocks():
    """The machine sleeps an hour by its clock, which drifts by less than 5% and shows another time."""

    async def hour():
        began, today = time.monotonic(), time.time()
        await asyncio.sleep(3_600)
        return time.monotonic() - began, today

    async def program(world):
        process = world.process(hour)
        began, today = world.now, time.time()
        slept_s, its_today = await process
        assert round(slept_s) == 3_600
        assert 1 < abs(world.now - began - 3_600) < 3_600 * 0.05
        assert abs(its_today - today) > 1

    # Later changes of the speed would cancel each other out.
    play(program, faults=("clocks", "drift"), faults_end_s=0, timeout_s=4_000)


def test_all_sources_of_randomness_depend_on_the_seed(tmp_path):
    def drawn():
        return [
            random.random(),
            random.Random().random(),
            random.SystemRandom().random(),
            secrets.token_hex(),
            uuid.uuid4().hex,
            os.urandom(8).hex(),
        ]

    async def program(_world):
        with (tmp_path / "drawn").open("a") as file:
            print(*drawn(), file=file)

    play(program, seeds=[1])
    play(program, seeds=[1])
    play(program, seeds=[2])
    first, again, other = (tmp_path / "drawn").read_text().splitlines()
    assert first == again
    assert not set(first.split()) & set(other.split())
