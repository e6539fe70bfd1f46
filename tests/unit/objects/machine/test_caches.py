"""No cache carries anything from one call into a command."""

from functools import cached_property, lru_cache

import pytest

from paxos_rsm.machines.base import CLOCK, Timeout
from paxos_rsm.objects import Replicated, command, query
from paxos_rsm.objects.machine.object_folder import ObjectFolder
from tests.unit.objects.machine.caching_class import WAYS, Raffle
from tests.unit.objects.places import AT, call, lenient, restored, strict
from tests.unit.objects.rounds import execute, with_effects


@pytest.fixture(params=[with_effects, strict])
def new_machine(request):
    """A function that creates the machine of a class, either with effects or with the strict replay rules."""
    return request.param


@WAYS
@pytest.mark.parametrize("machine_of", [with_effects, strict, lenient])
def test_a_value_cached_by_a_query_does_not_outlive_the_next_command(machine_of, way):
    """``favourite`` and ``draw`` both return the first guest, through the kind of cache that ``way`` names."""
    machine = machine_of(Raffle)
    assert call(machine, "favourite", way) == "nobody"
    call(machine, "enter", "Ann")
    assert call(machine, "favourite", way) == call(machine, "draw", way) == "Ann"


@WAYS
def test_a_server_with_a_filled_cache_answers_like_a_restored_one(new_machine, way):
    machine = new_machine(Raffle)
    call(machine, "draw", way)  # caches "nobody"
    call(machine, "enter", "Ann")
    assert call(machine, "draw", way) == call(restored(machine), "draw", way) == "Ann"


@WAYS
def test_a_command_ignores_a_cache_that_the_application_filled(new_machine, way):
    machine = new_machine(Raffle)
    call(machine, "enter", "Ann")
    machine.object._by(way)  # fills the cache outside of any call
    vars(machine.object)["guests"].content[0] = "Bob"  # shows whether the next command computes it again
    assert call(machine, "draw", way) == "Bob"


def test_objects_in_a_folder_do_not_keep_cached_values():
    """A request has the object's name, the method and the msgpack arguments. An answer has a 0 and the result."""
    folder = with_effects(Raffle, ObjectFolder)
    execute(folder, [b"a\0draw\0\x91\xa4kept"])
    execute(folder, [b"a\0enter\0\x91\xa3Ann"])
    assert folder.query(b"b\0favourite\0\x91\xa4kept") == b"\0\xa6nobody"
    assert folder.query(b"a\0favourite\0\x91\xa4kept") == b"\0\xa3Ann"
    assert execute(folder, [b"a\0draw\0\x91\xa4kept"])[0] == b"\0\xa3Ann"


@lru_cache
def doubled(text: str):
    return text * 2


class Clock(Replicated):
    @cached_property
    def number(self):
        COMPUTED.append(None)
        return len(COMPUTED)

    @cached_property
    def second(self):
        return self.now.second

    @command
    def double(self) -> str:
        return doubled("a")

    @query
    def count(self) -> int:
        return self.number

    @query
    def time(self) -> int:
        return self.second


COMPUTED = []


def test_caches_that_cannot_affect_a_command_are_kept(new_machine):
    machine = new_machine(Clock)
    assert call(machine, "count") == call(machine, "count")  # a recomputation would return a higher number
    assert call(machine, "double") == call(machine, "double")
    assert doubled.cache_info().hits


def test_a_cached_property_is_recomputed_when_the_clock_advances(new_machine):
    machine = new_machine(Clock)
    assert call(machine, "time") == 0
    machine.time_out([Timeout(CLOCK, 7_000)], AT)
    assert call(machine, "time") == 7


def cached_method(function):
    """Has the interface of ``cachetools.cachedmethod``, whose ``cache_clear`` needs the object."""

    def run(self):
        return self.known.setdefault("first", function(self))

    run.cache_clear = lambda self: self.known.clear()
    return run


def test_a_cache_whose_cache_clear_takes_an_argument_does_not_stop_the_server(new_machine):
    class Tombola(Raffle):
        first = cached_method(Raffle._first)

        def _by(self, _way):
            return self.first()

    machine = new_machine(Tombola)
    assert call(machine, "draw", "") == "nobody"
    call(machine, "enter", "Ann")
    assert call(machine, "draw", "") == "Ann"
