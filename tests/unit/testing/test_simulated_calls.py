"""The simulations and the in-process cluster, with the scheduled commands and tasks of a service."""

# ruff: noqa: RUF012

import itertools
import time
from random import Random

import pytest

from paxos_rsm.grpcio import ServiceMachine, TaskCall, scheduled, task
from paxos_rsm.services.messages.calls import decode_call, encode_call
from paxos_rsm.testing import (
    DeterminismWarning,
    InProcessCluster,
    SimulationFailed,
    simulate,
    simulate_program,
)
from tests.stage import until
from tests.support.declared_states import Label, stubs

pytestmark = pytest.mark.slow

DAY_S = 86_400
BODIES_RUN = []
COUNTER = itertools.count()


class Depot(ServiceMachine, stubs.DepotServicer):
    labels: dict[str, str] = {}
    ticks: int = 0
    nights: int = 0

    def Put(self, request, context):
        self.labels[request.text] = "new"
        self.expire.schedule(request.text, after=30 * DAY_S, key=request.text)
        self.announce.cancel(request.text)
        self.announce.schedule(request.text, key=request.text)
        return request

    def Look(self, request, context):
        return request

    @task(timeout=600, backoff=[3600])
    def announce(self, call: TaskCall, label: str):
        BODIES_RUN.append(label)

    @scheduled
    def expire(self, label: str):
        self.on_expiry(label)

    def on_expiry(self, label):
        del self.labels[label]

    @scheduled(every=1)
    def tick(self):
        self.ticks += 1

    @scheduled(every="0 3 * * *", tz="Europe/Berlin")
    def nightly(self):
        self.at_night()

    def at_night(self):
        self.nights += 1


def put(rnd):
    """Few labels keep the dumps small."""
    return encode_call("/crate.Depot/Put", Label(text=rnd.choice(["a", "bb"])).SerializeToString())


def briefly(service, workload=put, **options):
    return simulate(service, workload, **{"seeds": 1, "events": 400, "hash_seeds": (), **options})


def failure_of(service, **options):
    with pytest.raises(SimulationFailed) as raised:
        briefly(service, **options)
    return raised.value


def test_attempts_meet_faults_and_no_body_runs():
    report = briefly(Depot, seeds=3, events=1500)
    assert report.counts["attempts of tasks"] > 10
    assert report.faults["attempt fails"]
    assert report.faults["attempt returns after its timeout"]
    assert not BODIES_RUN


def test_drawn_requests_and_their_attempts_repeat_in_another_process():
    assert briefly(Depot, None, events=1000, hash_seeds=(1,)).counts["attempts of tasks"]


class OwnWorkload:
    def command(self, rnd, client, number):
        return put(rnd)

    def answered(self, command, result):
        assert decode_call(command).path == "/crate.Depot/Put"


def test_a_workload_sees_only_its_own_commands():
    assert briefly(Depot, OwnWorkload, events=1000).counts["attempts of tasks"]


class RaisesInAMonth(Depot):
    def on_expiry(self, label):
        raise KeyError(label)


class RaisesAtNight(Depot):
    def at_night(self):
        raise KeyError("night")


@pytest.mark.parametrize(("service", "method"), [(RaisesInAMonth, "expire"), (RaisesAtNight, "nightly")])
def test_an_exception_is_found_behind_a_frequent_call(service, method):
    error = failure_of(service)
    assert error.check == "apply raised"
    assert f"scheduled command {method} raised KeyError" in error.told
    assert len(error.commands) == 1
    assert "stays pending" in str(error)


def test_allowed_exceptions_are_undone_alike_in_all_machines_and_processes():
    briefly(RaisesInAMonth, hash_seeds=(1,), allow_exceptions=True)


class RaisesInPut(Depot):
    def Put(self, request, context):
        super().Put(request, context)
        if len(request.text) % 2:
            raise KeyError(request.text)
        return request


def test_other_processes_too_execute_each_command_after_an_undo():
    briefly(RaisesInPut, hash_seeds=(1,), allow_exceptions=True)


class TrustsCancel(Depot):
    """It forgets that the task may have begun."""

    def Put(self, request, context):
        if request.text in self.labels:
            assert self.announce.cancel(request.text)
        return super().Put(request, context)


def test_commands_meet_tasks_that_have_begun():
    assert "AssertionError" in failure_of(TrustsCancel).told


class Differs(Depot):
    def on_expiry(self, label):
        self.labels[label] = str(id(self))


class Shares(Depot):
    def at_night(self):
        self.nights = next(COUNTER)


class UsesHash(Depot):
    def on_expiry(self, label):
        self.labels[label] = str(hash(label + "x"))


class UsesCache(Depot):
    unsaved_attributes = ("cache",)
    cache = 0

    def on_expiry(self, label):
        self.cache += 1
        self.nights += self.cache


@pytest.mark.parametrize(
    ("service", "check", "place"),
    [
        (Differs, "not deterministic", "labels"),
        (Shares, "machines share state", "COUNTER"),
        (UsesCache, "a restored machine is another", "nights"),
    ],
)
def test_a_difference_is_reported_like_that_of_a_command(service, check, place):
    error = failure_of(service)
    assert error.check == check
    assert place in error.told


@pytest.mark.timeout(600)  # it shrinks the failure in other processes
def test_the_hash_seed_is_blamed():
    assert failure_of(UsesHash, hash_seeds=(1, 2)).check == "depends on PYTHONHASHSEED"


class Waits(Depot):
    def at_night(self):
        time.sleep(0)


def test_a_suspect_line_is_named():
    with pytest.warns(DeterminismWarning, match="waits"):
        briefly(Waits)


# ---- other clusters ------------------------------------------------------------------------------------------


class Mailer(ServiceMachine, stubs.DepotServicer):
    labels: list[str] = []

    def Put(self, request, context):
        self.labels.append(request.text)
        self.announce.schedule(request.text)
        return request

    def Look(self, request, context):
        return request

    @task(timeout=5)
    def announce(self, call: TaskCall, label: str):
        BODIES_RUN.append(label)


def test_a_simulated_program_ends_tasks_without_their_code():
    machines = []

    def make():
        machines.append(Mailer())
        return machines[-1]

    async def program(world):
        cluster = await world.cluster(3, make)
        async with cluster.client() as client:
            await client.submit(put(world.random))
        await world.sleep(6)
        assert all(each.labels and not vars(each)["announce"] for each in machines)
        assert not BODIES_RUN

    simulate_program(program, seeds=1, faults=(), minimize_s=0)


async def test_a_cluster_in_this_process_runs_the_code_of_tasks(monkeypatch):
    monkeypatch.setitem(globals(), "BODIES_RUN", [])
    async with InProcessCluster(1, machine=Mailer) as cluster, cluster.client() as client:
        await client.submit(put(Random(0)))
        await until(lambda: not vars(cluster["n1"].machine)["announce"])
    assert len(BODIES_RUN) == 1
