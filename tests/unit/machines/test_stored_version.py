"""A server refuses a raw state machine whose dump loses ``cluster_version``."""

import pytest

from paxos_rsm.errors import ConfigError
from paxos_rsm.machines.base import SimpleVersionedMachine
from paxos_rsm.machines.stored_version import require_stored_version
from tests.stage import simulated, staged


def machine_with(dump, code_version=3):
    class Shop(SimpleVersionedMachine):
        def apply(self, command, at):
            return b"done"

        def query(self, request):
            return b""

        def dump(self):
            return dump(self)

        def load(self, state):
            pytest.fail("the check must not load")

    Shop.code_version = code_version
    return Shop()


@simulated
@pytest.mark.parametrize("dump", [lambda _: b"0", lambda self: b"%d" % (self.cluster_version >= 2)])
async def test_a_server_refuses_a_dump_without_the_version(dump):
    with pytest.raises(ConfigError, match="cluster_version"):
        async with staged(machine_with(dump)):
            pass


@pytest.mark.parametrize(
    ("dump", "code_version"),
    [
        (lambda _: b"0", 1),
        (lambda self: b"%d" % self.cluster_version, 3),
        (lambda self: b"new" if self.cluster_version >= 2 else b"old", 2),
        (lambda _: max([]), 3),
    ],
)
@pytest.mark.parametrize("attributes", [{}, {"cluster_version": 0, "cents": 1}])
def test_other_machines_pass_unchanged(dump, code_version, attributes):
    machine = machine_with(dump, code_version)
    vars(machine).update(attributes)
    require_stored_version(machine)
    assert list(vars(machine).items()) == list(attributes.items())
