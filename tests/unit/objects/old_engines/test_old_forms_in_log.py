"""In the logs of 0.2.0, a form also says which commands the servers have."""

import logging

import pytest

from paxos_rsm.errors import CommandFailed, InvalidArgument, MachineFailed
from paxos_rsm.machines.base import VERSION, NewForm, Timeout
from paxos_rsm.machines.internal import NO_VERSION
from paxos_rsm.objects import Leased, Replicated, Retired, command
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.machine.last_run import LastRun
from paxos_rsm.objects.machine.object_folder import ObjectFolder
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from paxos_rsm.objects.machine.stored_object import FORMED
from tests.campaigns.programs.class_versions import SAFE, UNION, made
from tests.unit.objects.rounds import AT, as_released, begun, call, proposal

OLD = made(UNION)
MARKS = SAFE["another attribute and command"]
MORE = made(UNION | SAFE["a dataclass has another field"] | MARKS)


def server(cls):
    """Returns a machine for the class that writes its log as 0.2.0 did."""
    return as_released(ObjectMachine(cls()))


@pytest.mark.slow
def test_new_code_does_the_same_as_old_code_until_all_servers_have_it():
    """MORE adds dataclass fields, an attribute and the command ``mark`` to OLD."""
    old, new = begun(server(OLD), server(MORE))
    for machine in (old, new):
        for number in range(1, 11):
            call(machine, "add", 1, number)
    with pytest.raises(InvalidArgument, match=r"not all servers have the command 'mark'"):
        call(new, "mark", 1, 1)
    assert old.running_digest() == new.running_digest()
    assert old.digest() == new.digest()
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
    with pytest.raises(
        MachineFailed, match=r"^Jobs.mark is missing; Jobs.marks is missing; Job.priority is missing"
    ):
        old.time_out([form], AT)


def test_a_rolling_upgrade_logs_a_new_form_only_after_the_last_restart():
    class Shop(Replicated):
        @command
        def sell(self) -> None: ...

    old = Shop

    class Shop(old):
        @command(since=2)
        def refund(self) -> None: ...

    def restarted(machine):
        new = server(Shop)
        new.restore(machine.snapshot())
        return new

    def logged(timeout):
        for machine in (a, b, c):
            machine.time_out([timeout], AT)
        return type(timeout), *timeout

    # The first proposal logs the form. Later ones log only the version.
    a, b, c = server(old), server(old), server(old)
    assert logged(proposal(a, b, c)) == (NewForm, VERSION, FORMED + 1)
    assert logged(proposal(b, a, c)) == (Timeout, VERSION, 1)
    assert logged(proposal(b, None, c, lowest=NO_VERSION)) == (Timeout, VERSION, NO_VERSION)  # `a` is down

    # One server has the new class.
    a = restarted(a)
    assert logged(proposal(a, b, c)) == (Timeout, VERSION, 1)
    with pytest.raises(InvalidArgument, match="not all servers have the command 'refund@2'"):
        call(a, "refund")

    # All servers have it.
    b, c = restarted(b), restarted(c)
    assert logged(proposal(c, a, b, lowest=2)) == (NewForm, VERSION, FORMED + 2)
    assert call(a, "refund") is None
    assert logged(proposal(a, b, c, lowest=2)) == (Timeout, VERSION, 2)


class Reminders(Replicated):
    @command
    def remind(self) -> None: ...

    @command
    def at_once(self) -> int:
        return self.at(self.now, self.remind)

    @command
    def borrow(self) -> Leased[str]:
        return self.lease(5, self.remind, value="book")


def test_at_and_lease_values_fail_until_all_servers_support_them():
    """Servers of the first release have no forms, and no such methods."""
    machine = server(Reminders)
    machine.time_out([Timeout(VERSION, 1)], AT)
    for name in ("at_once", "borrow"):
        with pytest.raises(CommandFailed, match=f"Reminders.{name} raised NotOnAllServers"):
            call(machine, name)

    # A restored server still refuses them.
    other = server(Reminders)
    other.restore(machine.snapshot())
    with pytest.raises(CommandFailed):
        call(other, "borrow")

    # They work once the log has a form, also after a restore.
    other.time_out([proposal(other, server(Reminders))], AT)
    copy = server(Reminders)
    copy.restore(other.snapshot())
    for each in (other, copy):
        assert (call(each, "at_once"), call(each, "borrow").value) == (1, "book")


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
    old, late = as_released(kind(OLD())), kind(now())
    add = definition_of(OLD).methods["add"].old.call((1, 1), {})
    read = definition_of(then).methods["read"].old.call((), {})
    prefix = b"a\0" if kind is ObjectFolder else b""
    first, second = proposal(old, None), None
    member = as_released(kind(then()))
    for machine in (member, late):
        machine.time_out([first], AT)
        machine.apply(prefix + add, AT)
        second = second or proposal(member)
        machine.time_out([second], AT)
        assert machine.apply(prefix + read, AT) == b"\0\7"  # 7, not 9
    assert member.digest() == late.digest()


def test_a_state_of_a_release_without_forms_gets_one_when_all_servers_agree():
    """A plain ``Timeout`` announces only the version. A form hash of 0 is a server without forms."""
    old, new = server(OLD), server(OLD)
    for machine in (old, new):
        machine.time_out([Timeout(VERSION, 1)], AT)
    [without] = new.announcements({VERSION: 1}, lambda: {VERSION: {0, old.forms[VERSION]}})
    assert without == Timeout(VERSION, 1)

    # All servers agree, so the form is logged, and only once.
    new.time_out([proposal(new, old)], AT)
    assert proposal(new, old) == Timeout(VERSION, 1)
    assert new.digest() == old.digest()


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
    begun(first, second)
    call(second, "set")
    second.time_out([proposal(second)], AT)
    with pytest.raises(InvalidArgument, match=r"Alarm.set is retired"):
        call(second, "set")
    with pytest.raises(MachineFailed, match=r"a timer calls Alarm._ring, which this class does not have"):
        last.restore(second.snapshot())
    [timer] = second.take_timers()
    second.time_out([Timeout(timer.timer, timer.armed)], AT)
    last.restore(second.snapshot())
    assert last.object.rings == 1


def test_a_timer_of_a_renamed_command_is_refused_or_logged_as_an_error(caplog):
    old, renamed = server(OLD), server(made(UNION | {"ring": "_sound"}))
    begun(old)
    call(old, "add", 1, 5)  # also starts a timer that calls `_ring`
    [timer] = old.take_timers()
    with pytest.raises(MachineFailed, match=r"Jobs._ring is missing"):
        renamed.restore(old.snapshot())
    renamed.local.last_run = LastRun(accepts_changes=True)
    with caplog.at_level(logging.ERROR):
        renamed.restore(old.snapshot())
        renamed.time_out([Timeout(timer.timer, timer.armed)], AT)
    assert "a timer calls Jobs._ring, which this class does not have" in caplog.text
