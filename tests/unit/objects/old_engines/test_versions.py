"""In the oldest logs, a version says which methods all servers have."""

import pytest

from examples.inventory import Inventory
from paxos_rsm.errors import InvalidArgument, MachineFailed
from paxos_rsm.machines.base import VERSION, Timeout
from paxos_rsm.machines.sessions import SessionMachine
from paxos_rsm.objects import Events, Replicated, command
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from paxos_rsm.objects.methods import Outcome
from paxos_rsm.slot_log.codec.frames import decode_frame, timeouts_frame
from tests.unit.objects.machine.alarm import AT, Alarm, call


class Before:
    """Has the class that all servers had before ``Alarm``."""

    class Alarm(Replicated):
        rings: int = 0

        @command
        def ring(self) -> int:
            return 1 // 0


class After:
    class Alarm(Replicated):
        rings: int = 0
        since_when: str = "today"

        @command(since=2)
        def ring(self) -> int:
            return 1

        @command(name="ring")
        def ring_1(self) -> int:
            return 1 // 0


def test_servers_with_the_old_and_the_new_class_give_the_same_answers():
    """The requests are a command that raises, one with an extra argument, and one that needs version 2."""
    old, new = ObjectMachine(Before.Alarm()), ObjectMachine(After.Alarm())
    for request in (b"ring\0\x90", b"ring\0\x91\x01", b"ring@2\0\x90"):
        answers = set()
        for machine in (old, new):
            machine.time_out([Timeout(VERSION, 1)], AT)
            answers.add(machine.apply(request, AT))
        assert len(answers) == 1
    assert old.running_digest() == new.running_digest()


class Silent:
    class Door(Replicated):
        opened: int = 0

        @command
        def open(self) -> int:
            self.opened += 1
            return self.opened


class Announced:
    class Door(Replicated):
        opened: int = 0
        openings: Events[int] = Events()

        @command(since=2)
        def open(self) -> int:
            self.openings.send(self.open_1())
            return self.opened

        @command(name="open")
        def open_1(self) -> int:
            self.opened += 1
            return self.opened


def test_a_new_version_of_a_class_can_add_events():
    old, new, newest = (ObjectMachine(cls()) for cls in (Silent.Door, Announced.Door, Announced.Door))

    # In version 1, both classes do the same and can read each other's snapshots.
    for machine in (old, new):
        machine.time_out([Timeout(VERSION, 1)], AT)
        assert machine.apply(b"open@2\0\x90", AT)[0] == Outcome.REFUSED
        machine.apply(b"open\0\x90", AT)
    assert old.running_digest() == new.running_digest()
    newest.restore(old.snapshot())
    old.local.check_lacking = lambda _: None  # as in the releases without forms
    old.restore(new.snapshot())

    # In version 2, `open` sends an event.
    for machine in (new, newest):
        machine.time_out([Timeout(VERSION, 2)], AT)
        assert call(machine, "open") == 2
        assert list(machine.object.openings) == [2]
    assert new.digest() == newest.digest()


def test_a_new_method_waits_until_all_servers_have_it():
    machine = ObjectMachine(Alarm())
    machine.time_out([Timeout(VERSION, 1)], AT)
    with pytest.raises(InvalidArgument, match=r"not all servers have the command 'silence@2' of Alarm"):
        call(machine, "silence")
    assert call(machine, "ring_1") == 1

    # Version 2 stays in force once it is logged. Its `ring` adds 2.
    machine.time_out([Timeout(VERSION, 2)], AT)
    machine.time_out([Timeout(VERSION, 0)], AT)  # a member is down
    assert call(machine, "ring") == 3
    assert call(machine, "ring_1") == 4  # a program that was not updated


def test_old_code_refuses_a_state_of_new_code():
    machine = ObjectMachine(Inventory())
    with pytest.raises(
        MachineFailed,
        match=r"^the cluster uses version 2 of Inventory, and this server has version 1; install the",
    ):
        SessionMachine(machine, decode_frame).apply_slot(1, [timeouts_frame([Timeout(VERSION, 2)])])
