"""Which answers of a local cluster's members count as different states."""

import pytest

from paxos_rsm.testing.local.states import states_differ
from paxos_rsm.v1.admin_pb2 import StatusResponse


@pytest.mark.parametrize(("machine_class", "differs"), [("till:Till", True), ("", False)])
def test_only_services_and_raw_machines_are_compared(machine_class, differs):
    """The initial values of a replicated object may be random."""
    statuses = {
        name: StatusResponse(applied_slot=1, digest=name.encode(), machine_class=machine_class)
        for name in "ab"
    }
    assert states_differ(lambda: statuses) == differs
