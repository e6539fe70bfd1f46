"""Collections and datetimes behave as released until the log begins the next edition."""

import msgspec
import pytest

from paxos_rsm.errors import CommandFailed
from paxos_rsm.machines.base import VERSION, Timeout
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.machine.object_folder import ObjectFolder
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from paxos_rsm.objects.machine.replay.forms import own_form
from paxos_rsm.objects.state.editions import Edition
from tests.support.raised import raised
from tests.unit.objects.machine.diary import AT, LOCAL, Diary, begin_form, call, restarted

FAILING = ("count", "push", "dump", "pay")


def with_old_log(kind):
    """Returns a Diary with a log of the first edition, and asserts the behaviour of that edition."""
    machine = kind(Diary())
    machine.time_out([Timeout(VERSION, 1)], AT)
    assert [call(machine, "add", entry) for entry in range(5)][-1] == [0, 1, 2, 3, 4]  # ignores maxlen=3
    assert call(machine, "note") == (LOCAL, 22, False)  # the hour is in UTC
    for name in FAILING:
        raised(CommandFailed, call, machine, name)
    return machine


@pytest.mark.parametrize(
    ("kind", "released"),
    [
        (ObjectMachine, "48520cfa4f748f1f23b6138a316a880625edf70b"),
        (ObjectFolder, "98788a20336cfaebeec3f3e27c4fa61d25edf70b"),
    ],
)
def test_an_old_log_gives_the_digests_of_its_release(kind, released):
    machine = with_old_log(kind)
    assert call(machine, "tally") == {"a": 2, "b": 1}
    assert restarted(machine).digest() == machine.digest()
    assert (machine.digest() + machine.running_digest()).hex() == released


def test_a_form_of_the_first_edition_has_no_field_that_its_releases_lack():
    """``computed`` is the last field that those releases know."""
    form = msgspec.to_builtins(own_form(definition_of(Diary), Edition.FIRST).content)
    assert list(form)[-1] == "computed"


@pytest.mark.parametrize("kind", [ObjectMachine, ObjectFolder])
def test_the_next_edition_behaves_like_plain_python_after_a_replay_and_after_a_restore(kind):
    replayed = with_old_log(kind)
    restored, before, snapshot = restarted(replayed), replayed.digest(), replayed.snapshot()
    begin_form(replayed, restored)
    for machine in (replayed, restored):
        assert call(machine, "add", 5) == [3, 4, 5]  # maxlen=3 now applies
        local, hour, is_dict = call(machine, "note")
        assert (local.isoformat(), hour, is_dict) == (LOCAL.isoformat(), 0, True)
        assert call(machine, "remind", LOCAL).isoformat() == LOCAL.isoformat()
        assert [call(machine, name) for name in FAILING] == [None, None, '{"a": [1]}', None]
        assert call(machine, "look", "other") == (0, 1)
        assert call(machine, "tally").most_common(1) == [("a", 2)]
    assert replayed.digest() == restored.digest() == restarted(replayed).digest()

    # A snapshot that began before the upgrade still has the old state.
    restored.restore(snapshot)
    assert restored.digest() == before
