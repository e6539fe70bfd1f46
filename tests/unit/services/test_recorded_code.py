"""A member that was killed refuses changed code. So an upgrade of paxos-rsm must not change the hash of a service."""

import sys

import pytest

from paxos_rsm.grpcio import ServiceMachine
from paxos_rsm.server.bootstrap.code_hashes import code_of
from tests.support.till import stubs


class Counting:
    LIMIT = 7

    def Add(self, request, context):
        self.cents += request.cents
        return request

    def dump(self):
        return b"%d" % self.cents

    def load(self, state):
        self.cents = int(state)


class Digesting:
    def digest(self):
        return b"%d" % (self.cents % 97)


class WithOwnHook(Counting, ServiceMachine, stubs.TillServicer):
    code_version = 2

    def digest(self):
        return b"%d" % (self.cents % 89)


class WithInheritedHook(Digesting, Counting, ServiceMachine, stubs.TillServicer):
    pass


def own_hashes(cls, **options):
    """Leaves out the methods that only the generated base has, whose text depends on the generator."""
    cls()  # the first instance must not add anything to the class either
    hashes = code_of(cls, **options)
    for name in ("Get", "Follow", "Unwritten"):
        hashes.pop(name, None)
    return hashes


def test_the_hashes_of_the_source_are_those_of_0_11_0():
    assert own_hashes(WithOwnHook, by_source=True) == {
        "LIMIT": "e75017cace788f82",
        "Add": "13246327f533b00c",
        "dump": "9a0d3e640b5289cf",
        "load": "6fe345725652d5d7",
        "code_version": "1bf41ef6fd6f6f6c",
        "digest": "ef3746e575cbb5c9",
    }
    assert own_hashes(WithInheritedHook, by_source=True) == {
        "LIMIT": "e75017cace788f82",
        "Add": "13246327f533b00c",
        "dump": "9a0d3e640b5289cf",
        "load": "6fe345725652d5d7",
        "digest": "455b28427bf4c551",
    }


@pytest.mark.skipif(sys.version_info[:2] != (3, 11), reason="each version of Python has its own bytecode")
def test_the_hashes_of_the_bytecode_are_those_of_0_11_0():
    assert own_hashes(WithOwnHook) == {
        "Add": "5a2654d170f56ef3",
        "LIMIT": "e75017cace788f82",
        "dump": "155d6a1c3c8ceb89",
        "load": "8d23ccfec9cefd7a",
        "code_version": "1bf41ef6fd6f6f6c",
        "digest": "c5e6cef09e14e0c7",
    }
    assert own_hashes(WithInheritedHook) == {
        "Add": "5a2654d170f56ef3",
        "LIMIT": "e75017cace788f82",
        "dump": "155d6a1c3c8ceb89",
        "load": "8d23ccfec9cefd7a",
        "digest": "8e7fd331341432dd",
    }


def test_an_instance_gets_only_attributes_with_the_private_prefix():
    """A released ``dump`` may enumerate the attributes, and skip these. Every release has set the other two."""
    machine = WithOwnHook()
    machine.cluster_version, machine.time_ms = 2, 5
    others = [name for name in vars(machine) if not name.startswith("_ServiceMachine__")]
    assert others == ["cluster_version", "time_ms"]
