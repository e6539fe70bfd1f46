"""The configuration of freezegun that docs/keys/testing.md recommends."""

import sys
from contextlib import ExitStack
from datetime import datetime
from types import ModuleType

import pytest

from paxos_rsm import Busy, Client, Unavailable
from paxos_rsm.testing import InProcessCluster, LocalCluster, PortHolder

freezegun = pytest.importorskip("freezegun")

TTL_S = 3


def frozen():
    """Freezes the clock as the manual recommends."""
    return freezegun.freeze_time("2030-01-01", real_asyncio=True)


@pytest.mark.parametrize("kind", [LocalCluster, InProcessCluster])
@pytest.mark.parametrize("is_frozen_first", [True, False])
def test_a_lock_outlasts_its_ttl_and_a_jump_of_the_clock(kind, is_frozen_first):
    with ExitStack() as stack:
        clock = stack.enter_context(frozen()) if is_frozen_first else None
        cluster = stack.enter_context(kind(1))
        kv, rival = cluster.client(timeout_s=60), cluster.client(timeout_s=60)
        with kv.lock("l", ttl_s=TTL_S) as lock:
            clock = clock or stack.enter_context(frozen())
            clock.tick(3600)
            with pytest.raises(Busy, match="held"), rival.lock("l", timeout_s=2 * TTL_S):
                pass
            assert lock.held
        with kv.view("times/", type=datetime) as times:
            times.put("now", datetime.now())
            assert times["now"] == datetime(2030, 1, 1, 1)


@pytest.mark.parametrize("kind", [LocalCluster, InProcessCluster])
def test_a_lock_is_renewed_while_freezegun_searches_the_modules(kind, monkeypatch):
    """During that search, asyncio's clock is frozen too."""
    waits = []

    class SlowModule(ModuleType):
        def __dir__(self):
            if not waits:
                with pytest.raises(Busy, match="held") as waited, rival.lock("l", timeout_s=TTL_S + 1):
                    pass
                waits.append(waited)
            return []

    with kind(1) as cluster, cluster.client(timeout_s=60).lock("l", ttl_s=TTL_S) as lock:
        rival = cluster.client(timeout_s=60)
        monkeypatch.setitem(sys.modules, "slow_module", SlowModule("slow_module"))
        with frozen():
            assert waits
            assert lock.held


async def test_with_asyncio_a_lock_is_renewed_and_an_abandoned_lease_expires():
    with frozen():
        async with (
            InProcessCluster(1) as cluster,
            cluster.client(timeout_s=60) as kv,
            kv.lock("l", ttl_s=TTL_S) as lock,
        ):
            async with cluster.client(timeout_s=60) as gone:
                written = await gone.put("k", "v", lease=await gone.lease(2 * TTL_S).grant())
            async with kv.watch("k", start_revision=written.revision + 1) as watch:
                assert (await anext(aiter(watch))).kind == "delete"
            assert lock.held


def test_a_call_to_a_dead_server_times_out():
    with PortHolder() as ports, frozen():
        (port,) = ports.take(1)
        with Client(f"127.0.0.1:{port}", timeout_s=0.2) as kv, pytest.raises(Unavailable, match="deadline"):
            kv.get("k")
