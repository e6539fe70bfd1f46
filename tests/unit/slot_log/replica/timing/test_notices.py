"""What a server puts before its commands: the time of the cluster, and the versions or forms of its code.

A notice is a list of timeouts. A form is the fingerprint of a class's fields and commands.
"""

from types import SimpleNamespace

import pytest

from paxos_rsm.machines.base import CLOCK, VERSION, NewForm, Position, Timeout
from paxos_rsm.machines.interfaces import interfaces_of
from paxos_rsm.objects import Replicated
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from paxos_rsm.objects.machine.with_objects import StoreWithObjects
from paxos_rsm.slot_log.replica.timing.notices import Notices
from paxos_rsm.store.codec import KvCodec

TICK_MS = 10


def notices(machine, version=1, *forms, clock=None):
    """Returns the notices of a server whose peers have at least this version, and these forms."""
    clock = clock or SimpleNamespace(tick=1, now=lambda: 0, day_ms=lambda: 5)
    peers = SimpleNamespace(
        least_versions=lambda: {VERSION: version},
        other_forms=lambda: {VERSION: {*forms}},
    )
    return Notices(interfaces_of(machine), peers, clock, TICK_MS)


def store_without_keys():
    """Returns an empty store with one object."""
    machine = StoreWithObjects(KvCodec(), {"one": ObjectMachine(Replicated())})
    machine.time_out([Timeout(timer, 1) for timer in machine.versions], Position(1, 0))
    return machine


@pytest.mark.parametrize("make_machine", [lambda: ObjectMachine(Replicated()), store_without_keys])
def test_a_time_that_is_ahead_runs_slower_until_the_clock_has_caught_up(make_machine):
    """The time of the cluster never stands still, also if the clock of another server was wrong."""
    machine, tick = make_machine(), 1_000
    clock = SimpleNamespace(tick=1, now=lambda: tick, day_ms=lambda: tick * TICK_MS)
    told = notices(machine, clock=clock)
    assert told.time_ms() == 10_000

    machine.time_out([Timeout(CLOCK, 20_000)], Position(1, 0))
    seen = [told.time_ms()]
    for _ in range(20):
        tick += 1_000
        seen.append(told.time_ms())
        machine.time_out([Timeout(CLOCK, seen[-1])], Position(1, 0))
        told.time_ms()
    assert seen[:3] == [20_000, 29_000, 38_000]
    assert seen == sorted(set(seen))
    assert seen[-1] == tick * TICK_MS


def test_a_notice_has_the_form_of_a_new_class_and_afterwards_only_its_version():
    machine = ObjectMachine(Replicated())
    (form,) = machine.forms.values()
    time, new = notices(machine, 2, form).make()
    assert (time, type(new)) == (Timeout(CLOCK, 5), NewForm)
    machine.time_out([new], Position(1, 0))
    assert notices(machine, 2, form).make() == [time, Timeout(VERSION, 2)]


def test_a_time_that_is_ahead_keeps_its_speed_under_traffic():
    """Each notice is applied one tick after it was made."""
    machine, tick = ObjectMachine(Replicated()), 0
    made = notices(machine, clock=SimpleNamespace(tick=1, now=lambda: tick, day_ms=lambda: 0))
    machine.time_out([Timeout(CLOCK, 50_000)], Position(1, 0))
    while tick < 1_000:
        time_ms = made.time_ms()
        tick += 1
        machine.time_out([Timeout(CLOCK, time_ms)], Position(1, 0))
    assert made.time_ms() == 59_000
