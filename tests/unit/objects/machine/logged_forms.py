"""A class and a machine for tests of forms in the log."""

from paxos_rsm.objects.machine.object_machine import ObjectMachine
from tests.campaigns.programs.class_versions import UNION, made

OLD = made(UNION)


def server(cls):
    """Returns a machine for the class, with an empty log."""
    return ObjectMachine(cls())
