"""The log says which form of a class the servers use, and all of them begin a new one at the same place."""

import pytest

from paxos_rsm.errors import InvalidArgument, MachineFailed
from paxos_rsm.machines.base import VERSION, Timeout
from paxos_rsm.objects import Replicated, Retired, command
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.machine.object_folder import ObjectFolder
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from tests.campaigns.programs.class_versions import SAFE, UNION, made
from tests.unit.objects.machine.logged_forms import OLD, server
from tests.unit.objects.rounds import AT, begun, call, effects_of, execute, proposal, time_out

MARKS = SAFE["another attribute and command"]
MORE = made(UNION | SAFE["a dataclass has another field"] | MARKS)


def test_new_code_does_the_same_as_old_code_until_all_servers_have_it():
    """MORE adds dataclass fields, an attribute and the command ``mark`` to OLD."""
    old, new = begun(server(OLD), server(MORE))
    for number in range(1, 11):
        work = [definition_of(OLD).methods["add"].call((1, number), {})]
        effects = effects_of((old, new)[number % 2], work)
        assert old.apply_effects(None, work, effects, AT) == new.apply_effects(None, work, effects, AT) != []
    assert old.running_digest() == new.running_digest()
    assert old.digest() == new.digest()
    with pytest.raises(InvalidArgument, match="marks"):
        call(new, "mark", 1, 1)
    assert proposal(new, old) == Timeout(VERSION, 1)

    # The old class can restore a snapshot of the new one.
    other = server(OLD)
    other.restore(new.snapshot())
    assert other.digest() == old.digest()

    # Once all servers have the new class, `mark` works and the old class is refused.
    newer = server(MORE)
    newer.restore(old.snapshot())
    form = proposal(newer, new)
    for machine in (new, newer):
        machine.time_out([form], AT)
        assert call(machine, "mark", 1, 1) == 1
    assert new.digest() == newer.digest() != old.digest()
    with pytest.raises(MachineFailed, match=r"Job.priority, Note.size, marks"):
        old.time_out([form], AT)


def test_snapshots_are_packed_when_all_servers_can_unpack_them():
    packed = made(
        UNION
        | {
            "imports": ", Packing\nimport zlib",
            "attribute": "clients: list[int]",
            "retired": "packing = Packing(zlib.compress, zlib.decompress, computed={'clients': lambda self: []})",
        }
    )

    # One server has no packing, so it must be able to read the snapshots.
    old, new = begun(server(OLD), server(packed))
    call(new, "add", 1, 1)
    old.restore(new.snapshot())
    assert old.digest() == new.digest()

    # All servers have the packing, so snapshots omit the computed attribute.
    new.time_out([proposal(new)], AT)
    late = server(packed)
    late.restore(new.snapshot())
    assert late.digest() == new.digest()
    assert b"left_out" in b"".join(new.snapshot())
    assert new.packing_error == ""


def test_the_second_of_two_concurrent_form_proposals_is_ignored():
    first, second = server(OLD), server(MORE)
    early, late = proposal(first, None), proposal(second, None)
    for machine in (first, second):
        machine.time_out([early, late], AT)
        assert machine.digest() == first.digest()
    with pytest.raises(InvalidArgument):
        call(second, "mark", 1, 1)  # only the ignored form has this command


@pytest.mark.parametrize("kind", [ObjectMachine, ObjectFolder])
def test_a_new_attribute_gets_the_initial_value_of_the_logged_form(kind):
    """A server with newer code executes a log in which an attribute began with another value."""
    text = {
        "attribute": "limit: int = 7",
        "command": "@command\n    def read(self) -> int:\n        return self.limit",
    }
    then, now = made(UNION | text), made(UNION | text | {"attribute": "limit: int = 9", "weight": "3"})
    old, late = kind(OLD()), kind(now())
    add = definition_of(OLD).methods["add"].call((1, 1), {})
    read = definition_of(then).methods["read"].call((), {})
    prefix = b"a\0" if kind is ObjectFolder else b""
    first, second = proposal(old, None), None
    member = kind(then())
    for machine in (member, late):
        machine.time_out([first], AT)
        execute(machine, [prefix + add])
        second = second or proposal(member)
        machine.time_out([second], AT)
        assert execute(machine, [prefix + read]) == [b"\0\7"]  # 7, not 9
    assert member.digest() == late.digest()


class Alarm(Replicated):
    rings: int = 0

    @command
    def set(self) -> int:
        return self.after(5, self._ring)

    @command
    def _ring(self) -> None:
        self.rings += 1


class Retiring(Alarm):
    old = Retired("set", "_ring")


class Silent(Replicated):
    rings: int = 0


Retiring.__name__ = Silent.__name__ = "Alarm"


def test_a_pending_timer_still_calls_a_retired_command():
    """The three versions of Alarm have the commands, retire them, and lack them."""
    first, second, last = (server(cls) for cls in (Alarm, Retiring, Silent))
    begun(first)
    call(first, "set")
    second.restore(first.snapshot())
    second.time_out([proposal(second)], AT)
    with pytest.raises(InvalidArgument, match=r"Alarm.set is retired"):
        call(second, "set")

    # The timer fires with the retired command, but stays armed in the class that lacks it.
    [timer] = second.take_timers()
    last.restore(second.snapshot())
    for machine in (last, second):
        time_out(machine, [Timeout(timer.timer, timer.armed)])
    assert (last.is_armed(timer.timer), second.is_armed(timer.timer)) == (True, False)
    last.restore(second.snapshot())
    assert last.object.rings == 1
