"""Commands and queries that are not sent yet."""

import math

from paxos_rsm.client.transport.pending import PendingCall, UnsentCalls


def test_callers_that_went_away_do_not_pile_up(loop):
    queue = UnsentCalls()
    for _ in range(8_000):
        gone = loop.create_future()
        gone.cancel()
        queue.add(PendingCall(b"x", math.inf, gone))
    assert len(queue) < 3_000
