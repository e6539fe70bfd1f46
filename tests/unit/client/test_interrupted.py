"""Whatever ends a program's block, and in whichever step: nothing that it held stays behind."""

import asyncio
import sys
from asyncio.subprocess import PIPE
from functools import partial
from itertools import product

import pytest
import pytest_asyncio

from paxos_rsm.client import core
from paxos_rsm.client.coordination.view import AsyncLiveView
from paxos_rsm.client.kv.txn import TxnBuilder
from paxos_rsm.client.watches.watch import AsyncWatch
from paxos_rsm.testing import InProcessCluster
from paxos_rsm.testing.local.in_process import maker
from tests.stage import simulated, staged
from tests.support.forms import short_or_long
from tests.unit.client.interrupted import (
    PROGRAMS,
    TTL_S,
    Desks,
    by_anyio,
    by_asyncio,
    until_nothing_is_left,
)

pytestmark = [pytest.mark.slow, pytest.mark.nightly_long_form]


@pytest_asyncio.fixture
async def cluster(monkeypatch):
    """A real one-server cluster with the replicated object ``desks``."""
    monkeypatch.setattr(core, "CLOSE_S", 60)  # a busy machine may need more than a second
    async with InProcessCluster(1, objects={"desks": Desks}) as cluster:
        yield cluster


@simulated
@pytest.mark.parametrize("program", PROGRAMS)
async def test_cancelling_a_program_at_any_step_leaves_no_lease_or_watch(program):
    """Cancels the program at its first await, then at its second, and so on until it finishes."""

    async def with_its_own_client():
        async with stage.client(timeout_s=30) as kv:
            await program(kv)

    async with staged(maker(None, {"desks": Desks})()) as stage, stage.client(timeout_s=30) as kv:
        await kv.put("work", "begun")  # from now on, commands are sent before their callers are interrupted
        for interrupted, work in product((by_asyncio, by_anyio), (partial(program, kv), with_its_own_client)):
            at = 0
            while await interrupted(work(), at):
                await until_nothing_is_left(kv)
                at += 1


@pytest.mark.parametrize("kind", [AsyncLiveView, AsyncWatch, TxnBuilder])
def test_an_object_whose_constructor_was_interrupted_is_deleted_silently(kind, monkeypatch):
    errors = []
    monkeypatch.setattr(sys, "unraisablehook", errors.append)
    kind.__new__(kind)
    assert not errors


def started(*program):
    """Starts a module in another process."""
    return asyncio.create_subprocess_exec(
        *(sys.executable, "-W", "error", "-m", *program), stdin=PIPE, stdout=PIPE, stderr=PIPE
    )


@pytest.mark.parametrize("line", [b"\n", b"cancel\n"])
async def test_a_program_that_ends_with_open_clients_frees_what_it_held(cluster, line):
    program = await started("tests.unit.client.ended", cluster.endpoints[0], str(TTL_S))
    assert await program.communicate(line) == (b"held\n", b"")
    assert program.returncode == 0
    async with cluster.client(timeout_s=30) as kv:
        await until_nothing_is_left(kv)


async def test_the_locks_of_a_killed_program_are_freed_when_their_leases_expire(cluster):
    """The program holds locks, leases, elections and watches, with a TTL of 3 s."""
    program = await started("tests.unit.client.ended", cluster.endpoints[0], "3")
    assert await program.stdout.readline() == b"held\n"
    async with cluster.client(timeout_s=30) as kv:
        assert (await kv.overview()).servers[0].watches >= 2  # its holds watch their keys, too
        program.kill()
        await program.communicate()
        async with kv.lock("open"), kv.lock("own/shared"), kv.election("open/election") as election:
            await election.campaign("the next one")
        await until_nothing_is_left(kv)
        async with asyncio.timeout(60):
            while (await kv.overview()).servers[0].watches:  # noqa: ASYNC110
                await asyncio.sleep(0.01)


async def test_signals_at_random_moments_leave_no_lease_behind(cluster):
    moments = str(short_or_long(300, 2_000))
    program = await started("tests.unit.client.interrupted_threads", cluster.endpoints[0], "1", moments)
    output, errors = await program.communicate()
    assert (errors.decode(), program.returncode) == ("", 0)
    interrupted, completed = map(int, output.split())
    assert interrupted
    assert completed
    async with cluster.client(timeout_s=30) as kv:
        await until_nothing_is_left(kv)
