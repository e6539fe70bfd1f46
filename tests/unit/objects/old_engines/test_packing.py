"""In a log without forms, a packing begins with its version."""

import zlib

import pytest

from paxos_rsm.errors import MachineFailed
from paxos_rsm.machines.base import VERSION, Timeout
from paxos_rsm.objects import Packing
from tests.unit.objects.market import AT, Market, machine_of, market, restored


def test_a_packing_waits_until_all_servers_have_it():
    new = machine_of(market(Packing(zlib.compress, zlib.decompress, since=2)), 9)
    new.time_out([Timeout(VERSION, 1)], AT)
    assert restored(Market, new.snapshot()).digest() == new.digest()

    # From version 2 on, the old class refuses the snapshots.
    new.time_out([Timeout(VERSION, 2)], AT)
    with pytest.raises(
        MachineFailed, match=r"the cluster uses version 2 of Market, and this server has version 1"
    ):
        restored(Market, new.snapshot())

    # `only_read` leads back to snapshots that need no functions.
    last = market(Packing(zlib.compress, zlib.decompress, since=2, only_read=True))
    without_functions = market(Packing(since=2))
    assert restored(without_functions, restored(last, new.snapshot()).snapshot()).digest() == new.digest()
