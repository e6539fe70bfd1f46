"""`simulate` replaces the classes of dates in its other processes. A declared state must still accept them."""

from datetime import date, datetime

import pytest

from paxos_rsm import logged
from paxos_rsm.grpcio import ServiceMachine
from paxos_rsm.testing import simulate
from tests.support.declared_states import stubs


class Diary(ServiceMachine, stubs.DepotServicer):
    last: datetime | None = None
    days: frozenset[date] = frozenset()

    def Put(self, request, context):
        self.last = logged.now()
        self.days |= {self.last.date()}
        return request

    def Look(self, request, context):
        return request


@pytest.mark.slow
def test_a_state_may_have_dates():
    simulate(Diary, seeds=1, events=200)
