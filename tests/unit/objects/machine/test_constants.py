"""A class constant or a declared size changes as any form does: at one place in the log, on all servers."""

import sys
from functools import partial
from random import Random

import pytest

from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.machine.object_folder import ObjectFolder
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from paxos_rsm.recipes import Semaphore
from tests.unit.objects.machine.class_with_constants import compile_shop
from tests.unit.objects.places import BEGIN_STRICT
from tests.unit.objects.rounds import AT, as_released, begun, call, effects_of, proposal

READS = ["self.LIMIT", "Shop.LIMIT", "type(self).LIMIT", "self.of_class()", "limit_of(self)"]
VALUES = ["1", "1.0", "3", "None", "('a', 2)", "{'a': {1}}", "timedelta(1)", "Mode.FAST", "b'x'"]


@pytest.fixture
def shop(monkeypatch):
    return partial(compile_shop, monkeypatch)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(10))
@pytest.mark.parametrize("has_effects", [True, False])
def test_servers_agree_through_deployments_rollbacks_and_replays(seed, has_effects, shop):
    """Two servers restart with random constants. New values take effect only when both declare them."""
    rnd = Random(seed)
    machine_class, read = (ObjectMachine, ObjectFolder)[seed % 2], READS[seed % len(READS)]
    prefix = b"a\0" if machine_class is ObjectFolder else b""
    log, declared = [], [("1", 2), ("1", 2)]

    def kind(replicated):
        return machine_class(replicated) if has_effects else as_released(machine_class(replicated))

    def execute(machine, entry):
        work, effects = entry
        if isinstance(work, bytes):
            return *machine.apply_effects(None, [work], effects, AT), machine.query(prefix + b"limit\0\x90")
        return machine.time_out([work], AT)

    def logged(work):
        entry = work, effects_of(rnd.choice(machines), [work]) if isinstance(work, bytes) else []
        log.append(entry)
        [answer] = {execute(machine, entry) for machine in machines}
        return answer

    machines = [kind(shop(*each, read)()) for each in declared]
    logged(proposal(*machines))
    agreed, kept = declared[0], 0

    # Restart one server with other constants, from a snapshot or from the log.
    for _ in range(6):
        which = rnd.randrange(2)
        declared[which] = rnd.choice([declared[1 - which], (rnd.choice(VALUES), rnd.randint(1, 4))])
        cls = shop(*declared[which], read)
        started = kind(cls())
        if rnd.random() < 0.5:
            started.restore(machines[which].snapshot())
        else:
            for entry in log:
                execute(started, entry)
        machines[which] = started
        logged(proposal(*machines))

        # Commands and queries see the last values on which both servers agreed.
        agreed = declared[0] if declared[0] == declared[1] else agreed
        kept = min(kept + 1, agreed[1])
        names, methods = vars(sys.modules["limited"]), definition_of(cls).methods
        expected = repr(eval(agreed[0], names))
        sold, limit = logged(prefix + b"sell\0\x90")
        assert methods["sell"].result(sold) == repr((expected, kept))
        assert methods["limit"].result(limit) == expected
        assert machines[0].digest() == machines[1].digest()
        assert eval(declared[which][0], names) == cls.LIMIT  # what the rest of the program sees


def test_only_constants_that_commands_use_are_logged(shop):
    assert b"no command uses this" not in proposal(ObjectMachine(shop("1")()), None).form


@pytest.mark.parametrize("writer", [lambda machine: machine, as_released], ids=["effects", "old log"])
def test_a_cache_does_not_keep_the_earlier_value(shop, writer):
    """``sell`` returns the limit that it read through a cache, and the number of events."""
    first = proposal(writer(ObjectMachine(shop("1", read="cached_limit()")())), None)
    machine = ObjectMachine(shop("2", read="cached_limit()")())
    machine.time_out([first, BEGIN_STRICT], AT)
    assert call(machine, "sell") == repr(("1", 1))
    machine.time_out([proposal(machine)], AT)  # activates LIMIT = 2
    assert call(machine, "sell") == repr(("2", 2))


def test_raising_the_limit_of_a_semaphore_wakes_its_waiters():
    class Printers(Semaphore): ...

    old = ObjectMachine(Printers())

    class Printers(Semaphore):
        LIMIT = 2

    _, new = begun(old, ObjectMachine(Printers()))

    # The logged limit is still 1, so Bob waits.
    for name in ("anna", "bob"):
        call(new, "queue", name)
    waiting = b"?" + definition_of(Printers).methods["has_place"].call(("bob",), {})
    assert new.has_changed()
    part = new.part_of(waiting)
    assert not new.query(waiting)

    # The new limit takes effect.
    new.time_out([proposal(new)], AT)
    assert new.has_changed()
    assert new.part_of(waiting) != part
    assert new.query(waiting)
