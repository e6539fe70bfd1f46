"""Caches in the logs from before the strict rules."""

from tests.unit.objects.machine.caching_class import WAYS, Raffle
from tests.unit.objects.places import AT, BEGIN_STRICT, call, lenient


@WAYS
def test_the_log_of_an_earlier_release_keeps_the_caches_of_commands_until_the_strict_rules_begin(way):
    machine = lenient(Raffle)
    call(machine, "draw", way)  # caches "nobody"
    call(machine, "enter", "Ann")
    assert call(machine, "favourite", way) == "Ann"
    assert call(machine, "draw", way) == "nobody"  # stale, as in the earlier release
    machine.time_out([BEGIN_STRICT], AT)
    assert call(machine, "draw", way) == "Ann"
