"""The ID of a lease is a fencing token, so it rises with the logged time even if the state goes back."""

from itertools import count, pairwise

import pytest

from paxos_rsm.machines.base import CLOCK, Timeout
from paxos_rsm.objects import Leased, Replicated, command
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.machine.object_folder import ObjectFolder
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from paxos_rsm.objects.machine.operations import DELETE, DUMP, load_calls
from paxos_rsm.objects.machine.with_objects import StoreWithObjects, _timer_base
from paxos_rsm.objects.methods import RETURNED
from paxos_rsm.store.codec import KvCodec
from tests.unit.objects.rounds import AT, execute, forms_begun, time_out

NOW_MS = 1_800_000_000_000


class Printer(Replicated):
    freed: int = 0

    @command
    def reserve(self) -> Leased:
        return self.lease(10, self.free)

    @command
    def free(self) -> None:
        self.freed += 1


RESERVE = definition_of(Printer).methods["reserve"]


def store(*names):
    objects = {name: (ObjectFolder if name.endswith("/") else ObjectMachine)(Printer()) for name in names}
    return StoreWithObjects(KvCodec(), objects)


def prefix(name):
    return b"\0%s\0" % name.encode()


def reserve(machine, name, time_ms=NOW_MS):
    forms_begun(machine).time_out([Timeout(CLOCK, time_ms)], AT)
    return RESERVE.result(execute(machine, [prefix(name) + RESERVE.call([], {})])[0]).id


@pytest.mark.parametrize(("served", "name"), [("p", "p"), ("p/", "p/a")])
@pytest.mark.parametrize("event", ["restore", "delete", "load"])
def test_ids_rise_after_the_state_has_gone_back(served, name, event):
    machine, later = store(served), store(served)
    ids = [reserve(machine, name)]
    backup, dump = list(machine.snapshot()), machine.query(prefix(served) + DUMP).removeprefix(RETURNED)
    ids += [reserve(machine, name) for _ in range(3)]

    if event == "restore":
        later.restore(backup)
    elif event == "delete":
        execute(later := machine, [prefix(served) + DELETE])
        execute(machine, [prefix(name) + RESERVE.call([], {})])  # the next command lets it exist again
    else:
        assert execute(forms_begun(later), [prefix(served) + each for each in load_calls(dump.decode())]) == [
            RETURNED
        ]
    ids.append(reserve(later, name, NOW_MS + 1))

    assert ids == sorted(set(ids))
    assert ids[-1] < 2**53


def neighbours():
    """Returns two names, the second of which has its timers where the large IDs of the first would be."""
    for size in count(100, 100):
        names = sorted((f"p{number}" for number in range(size)), key=_timer_base)
        for lower, upper in pairwise(names):
            if _timer_base(upper) - _timer_base(lower) < NOW_MS * 100:
                return upper, lower
    return None


@pytest.mark.parametrize("leader_has_both", [True, False])
def test_a_lease_expires_although_its_id_reaches_the_range_of_another_object(leader_has_both):
    upper, lower = neighbours()
    leader, follower = store(upper, lower) if leader_has_both else store(upper), store(upper, lower)
    for machine in (leader, follower):
        reserve(machine, upper)
    [timer] = leader.take_timers()
    if leader_has_both:  # release 0.12.0 gives the effect to the nearest object above the number
        assert _timer_base(lower) < timer.timer < _timer_base(upper)

    for machine in (leader, follower):
        assert machine.is_armed(timer.timer)
        time_out(machine, [Timeout(timer.timer, timer.armed)])
        assert machine.objects[upper].object.freed == 1
        assert not machine.is_armed(timer.timer)
