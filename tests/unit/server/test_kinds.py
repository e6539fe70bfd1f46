"""A server and the simulator treat each kind of state machine alike, and leave a user's own names alone."""

import asyncio
import re
from abc import ABCMeta

import pytest

from examples.inventory import Inventory
from examples.work_queue import WorkQueue
from paxos_rsm.grpcio import ServiceMachine
from paxos_rsm.machines.kinds import MachineKind
from paxos_rsm.server.bootstrap.machine_loading import as_machine, load_store
from paxos_rsm.server.kinds import hosting_of
from paxos_rsm.services.machine.class_checks import RESERVED_NAMES
from paxos_rsm.testing import simulate
from paxos_rsm.testing.protocol_sim.simulation import Simulation
from paxos_rsm.testing.simulating.simulated_machine import Subject
from tests.manual import ROOT
from tests.stage import simulated, simulation, staged
from tests.support.tallies import Tally
from tests.support.till import Till, call_of, outcome

KINDS = {
    "store": (lambda: load_store({}), MachineKind.STORE, "batch checked guarded jumping stepped timed"),
    "store with objects": (
        lambda: load_store({"stock": Inventory}),
        MachineKind.STORE,
        "batch checked clock divided effects formed guarded jumping observable stepped timed versioned",
    ),
    "object": (
        lambda: as_machine(Inventory()),
        MachineKind.OBJECT,
        "batch checked clock divided effects formed jumping observable timed versioned",
    ),
    "raw": (Tally, MachineKind.RAW, "simple"),
    "raw with deadlines": (WorkQueue, MachineKind.RAW, "clock simple simple_versioned timed versioned"),
    "service": (
        Till,
        MachineKind.SERVICE,
        "clock formed pausing seeded simple simple_versioned timed versioned",
    ),
}


def capabilities(loop):
    """Returns everything by which a replica chooses its branches for a machine."""
    replica, notices = loop.replica, loop._notices
    sessions = replica.machine
    return {
        "interfaces": " ".join(sessions.interfaces.names),
        "kind": hosting_of(sessions.interfaces.original).kind,
        "is_raw": replica.settings.is_raw,
        "restores_on_loop": sessions.restores_on_loop,
        "code_version": sessions.code_version,
        "has_version_floor": not sessions.version_floor._has_forms,
        "can_pause": notices._can_pause,
        "versions": dict(notices.versions),
        "forms": dict(notices.forms),
    }


@pytest.mark.slow
@pytest.mark.parametrize(("make", "kind", "interfaces"), KINDS.values(), ids=KINDS)
def test_simulate_and_a_server_see_the_same_capabilities(make, kind, interfaces):
    async def in_a_server():
        async with staged(make()) as stage:
            return capabilities(stage.loop)

    simulated_server = Simulation(0, workload=Subject(make, None)).servers[1]
    simulated_server.boot()
    with simulation():
        expected = asyncio.run(in_a_server())
    assert capabilities(simulated_server.loop) == expected
    assert (expected["kind"], expected["interfaces"]) == (kind, interfaces)


def spying(base):
    """Returns a subclass that notes each name that is looked for and missing, on the class or on an instance."""
    missed = set()

    def note(_, name):
        if not name.startswith("_"):
            missed.add(name)
        raise AttributeError(name)

    metaclass = type("Spying", (ABCMeta,), {"__getattr__": note})
    return metaclass("Spy", (base,), {"__getattr__": note, "__module__": __name__}), missed


def reserved_in_the_manual():
    page = (ROOT / "docs/reference/raw-machines.md").read_text("utf-8")
    return set(re.findall(r"`(\w+)`", page.partition("## Reserved names")[2].partition("\n## ")[0]))


def test_the_manual_reserves_the_names_that_a_service_refuses():
    assert reserved_in_the_manual() >= RESERVED_NAMES


def test_the_manual_reserves_the_settings_of_a_service():
    settings = {name for name in ServiceMachine.__annotations__ if not name.startswith("_")}
    assert "migrations" in settings
    assert reserved_in_the_manual() >= settings - {"unordered_maps"}  # only released classes set it


@simulated
@pytest.mark.parametrize(("base", "command"), [(Tally, b"1"), (Till, call_of("/till.Till/Add", cents=1))])
async def test_a_server_looks_only_for_reserved_names(base, command):
    spy, missed = spying(base)
    async with staged(spy()) as stage, stage.client() as client:
        await client.submit(command)
        await client.query(command)
        for line in ("Status digest: true objects: true", "Overview", "Log", "TakeSnapshot"):
            await stage.call(f"Admin/{line}")
        await stage.stream("Maintenance/Snapshot")
    assert missed <= reserved_in_the_manual()


@pytest.mark.slow
def test_simulate_looks_only_for_reserved_names():
    spy, missed = spying(WorkQueue)
    simulate(spy, lambda rnd: rnd.randbytes(3), seeds=1, events=300, hash_seeds=())
    assert missed <= reserved_in_the_manual()


class Ordinary(Tally):
    """Its names have a meaning in the machines of this package."""

    call_counts = object = objects = formed = exists = packing_error = awaits_own_version = True

    def begin_query(self, request):
        return b"a helper"


@simulated
async def test_a_raw_machine_may_use_the_names_of_other_kinds():
    async with staged(Ordinary()) as stage, stage.client() as client:
        assert await client.submit(b"2") == await client.query(b"") == b"2"
        status = await stage.call("Admin/Status objects: true")
        assert (list(status.objects), status.awaits_own_version) == ([], False)


@simulated
async def test_a_service_may_use_the_names_of_objects():
    class Strict(Till):
        def needs_effect(self, work):
            raise AssertionError("the server has called a helper")

    async with staged(Strict()) as stage:
        assert outcome(await stage.server.submit(call_of("/till.Till/Add", cents=3))) == 3
