"""Machines with the log of a release that had forms, but no editions."""

import msgspec

from paxos_rsm.machines.base import VERSION, NewForm
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from paxos_rsm.objects.machine.replay.forms import own_form
from paxos_rsm.objects.machine.stored_object import FORMED
from paxos_rsm.objects.state.editions import Edition
from tests.unit.objects.rounds import AT


def first_edition(cls):
    """Returns the entry with which a release without editions begins a class."""
    form = own_form(definition_of(cls), Edition.FIRST).content
    return NewForm(VERSION, FORMED + form.version, msgspec.msgpack.encode((1, form, {})))


def of_first_edition(cls, kind=ObjectMachine):
    """Returns a machine whose log began the class in ``Edition.FIRST``."""
    machine = kind(cls())
    machine.time_out([first_edition(cls)], AT)
    return machine
