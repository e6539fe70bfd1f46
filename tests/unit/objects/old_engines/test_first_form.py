"""A log without forms gets its first one."""

import pytest

from paxos_rsm.errors import CommandFailed
from paxos_rsm.machines.base import VERSION, Timeout
from paxos_rsm.objects import Leased, Replicated, command
from tests.unit.objects.machine.logged_forms import OLD, server
from tests.unit.objects.rounds import AT, call, proposal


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
