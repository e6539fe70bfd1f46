"""The lease of a program ends when the program leaves, dies or is cut off, and not earlier."""

import asyncio
import re

import pytest

from paxos_rsm import CommandFailed, InvalidArgument, LeaseLost
from paxos_rsm.machines.base import Position, Timeout, Timer
from paxos_rsm.objects import Leased, Replicated, command
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.leasing import END, RENEW
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from paxos_rsm.testing import InProcessCluster, simulate
from tests.stage import until
from tests.unit.objects.desks import Desks, Key

AT = Position(1, 0)
RENEWED_S = 6
"""The TTL in tests that wait for a renewal. On a busy machine, a lease of one second can expire first."""


class Garage(Replicated):
    """Uses names that its base class has, too."""

    value: int = 0

    lease: dict[str, int]
    _leases: list[str]

    @command
    def rent(self, car: str) -> Leased:
        leased = Replicated.lease(self, 5, self._end_lease, car)
        self.lease[car] = leased.id
        return leased

    @command
    def set_later(self, value: int) -> Leased:
        return Replicated.lease(self, 5, self.set_now, value=value)

    @command
    def set_now(self, value: int) -> None:
        self.value = value

    @command
    def _end_lease(self, car: str) -> None:
        del self.lease[car]
        self._leases.append(car)


def call(machine, name, *arguments):
    """Applies a command, or a client's RENEW or END of a lease, and returns its result."""
    definition = definition_of(type(machine.object))
    method = (definition.methods | definition.lease_commands)[name]
    return method.result(machine.apply(method.call(arguments, {}), AT))


def test_a_lease_starts_a_timer_and_a_renewal_starts_it_again():
    desks = ObjectMachine(Desks())

    assert call(desks, "sit_down", "anna", 5) == Leased(id=1, seconds=5.0)
    assert desks.take_timers() == [Timer(timer=1, armed=1, duration_ms=5000)]

    assert call(desks, RENEW, 1)
    assert desks.take_timers() == [Timer(timer=1, armed=2, duration_ms=5000)]


def test_a_late_time_out_does_not_end_a_lease_that_was_renewed():
    desks = ObjectMachine(Desks())
    lease = call(desks, "sit_down", "anna", 5)
    call(desks, RENEW, lease.id)

    desks.time_out([Timeout(lease.id, armed=1)], AT)  # proposed before the renewal

    assert desks.object.used == {"anna": lease.id}


def test_an_expired_lease_runs_its_command_once_and_is_gone():
    desks = ObjectMachine(Desks())
    lease = call(desks, "sit_down", "anna", 5)
    call(desks, RENEW, lease.id)
    expiry = Timeout(lease.id, armed=2)

    desks.time_out([expiry, expiry], AT)

    assert (desks.object.used, desks.object.left) == ({}, 1)
    assert not call(desks, RENEW, lease.id)
    assert not call(desks, END, lease.id)


def test_a_snapshot_keeps_the_last_renewal_of_a_lease():
    desks, restored = ObjectMachine(Desks()), ObjectMachine(Desks())
    lease = call(desks, "sit_down", "anna", 5)
    call(desks, RENEW, lease.id)

    restored.restore(desks.snapshot())

    assert restored.take_timers() == [Timer(lease.id, armed=2, duration_ms=5000)]
    for machine in (desks, restored):
        machine.time_out([Timeout(lease.id, armed=1)], AT)  # proposed before the renewal
        assert machine.object.used == {"anna": lease.id}
        machine.time_out([Timeout(lease.id, armed=2)] * 2, AT)
        assert (machine.object.used, machine.object.left) == ({}, 1)
        assert not call(machine, RENEW, lease.id)
        assert not call(machine, END, lease.id)
    assert restored.digest() == desks.digest()


def test_a_cancelled_or_unknown_lease_cannot_be_renewed_or_ended():
    desks = ObjectMachine(Desks())
    lease = call(desks, "sit_down", "anna")

    assert call(desks, "stay", "anna")  # cancels the lease

    assert call(desks, RENEW, lease.id) is False
    assert call(desks, END, lease.id) is False
    assert call(desks, RENEW, 7) is False
    assert desks.object.used == {"anna": lease.id}


def test_a_class_with_only_timers_has_no_commands_for_leases():
    class Timed(Replicated):
        @command
        def start(self) -> int:
            return self.after(5, self.start)

    assert definition_of(Timed).lease_commands == {}


def test_leases_end_in_a_class_that_reuses_the_names_of_replicated():
    garage = ObjectMachine(Garage())  # has `lease`, `_leases` and `_end_lease`
    volvo = call(garage, "rent", "volvo")
    call(garage, "rent", "saab")

    assert call(garage, END, volvo.id)
    [saab] = garage.take_timers()
    garage.time_out([Timeout(saab.timer, saab.armed)], AT)

    assert garage.object.lease == {}
    assert garage.object._leases == ["volvo", "saab"]


def test_the_keyword_value_goes_to_an_expiry_command_with_that_parameter():
    garage = ObjectMachine(Garage())

    lease = call(garage, "set_later", 3)  # calls `lease(5, self.set_now, value=3)`

    assert lease == Leased(id=1, seconds=5, value=None)
    assert call(garage, END, lease.id)
    assert garage.object.value == 3


def test_the_log_names_the_line_at_which_an_expiry_command_failed(caplog):
    garage = ObjectMachine(Garage())
    first = call(garage, "rent", "volvo")
    second = call(garage, "rent", "volvo")
    assert call(garage, END, first.id)  # removes the car, which the second expiry then misses

    with pytest.raises(CommandFailed, match=r"Garage.end lease raised KeyError"):
        call(garage, END, second.id)

    assert re.search(r"KeyError at .+test_leasing\.py:\d+ without declaring it", caplog.text)


@pytest.mark.slow
def test_all_replicas_agree_in_a_simulation():
    assert simulate(Desks, seeds=2, hash_seeds=()).seeds == 2


@pytest.fixture
async def desks():
    """A client's handle to Desks on three servers."""
    async with InProcessCluster(3, machine=Desks) as cluster, cluster.client(timeout_s=30) as client:
        yield client.object(Desks)


@pytest.mark.slow
async def test_a_lease_is_renewed_during_its_block_and_ends_with_it(desks):
    async with desks.lease(Desks.sit_down, "anna", RENEWED_S) as lease:
        one_ttl_later = lease._deadline + lease.ttl_s
        await until(lambda: lease._deadline > one_ttl_later)
        assert not await desks.is_free("anna")

    assert await desks.is_free("anna")


@pytest.mark.slow
async def test_a_refused_lease_raises_and_a_granted_one_cannot_be_granted_again(desks):
    async with desks.lease(Desks.sit_down, "anna", 600) as lease:
        with pytest.raises(LookupError, match="anna"):
            await desks.lease(Desks.sit_down, "anna").grant()
        with pytest.raises(InvalidArgument, match="was granted before"):
            await lease.grant()
        assert not await desks.is_free("anna")


@pytest.mark.slow
async def test_a_lease_brings_its_value_to_the_client(desks):
    async with desks.lease(Desks.take_key, "anna") as lease:
        assert lease.value == Key("anna", {"a", "b"})


@pytest.mark.slow
async def test_a_lease_expires_when_its_holder_dies(desks):
    lease = await desks.lease(Desks.sit_down, "bert").grant()

    lease.forget()  # stops the renewals, as if the process had died

    assert await desks.wait_for(Desks.is_free, "bert")


@pytest.mark.slow
async def test_the_holder_learns_that_the_object_has_cancelled_its_lease(desks):
    async with desks.lease(Desks.sit_down, "carla", RENEWED_S) as lease:
        assert await desks.stay("carla")  # cancels the lease, and keeps the desk

        with pytest.raises(LeaseLost, match="it had ended when its keep-alive came"):
            await lease.guard(asyncio.Event().wait())

    assert not await desks.is_free("carla")


@pytest.mark.slow
async def test_a_block_reports_that_its_lease_may_have_expired(desks):
    with pytest.raises(LeaseLost, match="no keep-alive"):
        async with desks.lease(Desks.sit_down, "dora") as lease:
            lease._deadline = 0  # as after a block that has kept the event loop busy

    assert await desks.wait_for(Desks.is_free, "dora")


@pytest.mark.slow
async def test_a_command_that_returns_no_lease_cannot_be_leased(desks):
    with pytest.raises(InvalidArgument, match=r"Desks.stay grants no lease; declare its result as Leased"):
        desks.lease(Desks.stay, "anna")
