"""ServiceTester gives the responses and status codes of real members."""

from contextlib import ExitStack
from random import Random

import grpc
import pytest

from paxos_rsm.grpcio import ServiceChannel
from paxos_rsm.testing import LocalCluster, ServiceTester
from tests.integration.services.ledger import Ledger
from tests.integration.waiting import TIMEOUT_S, eventually, same_state
from tests.support.forms import short_or_long
from tests.support.till import Entry, stubs

NOTES = ("", "", "later", "abort", "code", "raise", "nothing", "peer", "caller")
METHODS = ("Add", "Add", "Add", "Get", "Follow", "Unwritten")
CODES = {
    "OK",
    "FAILED_PRECONDITION",
    "INVALID_ARGUMENT",
    "NOT_FOUND",
    "UNAUTHENTICATED",
    "UNIMPLEMENTED",
    "UNKNOWN",
}


def outcome(channel, method, request, metadata):
    responses = []
    try:
        result = getattr(stubs.TillStub(channel), method)(request, timeout=TIMEOUT_S, metadata=metadata)
        for response in result if method == "Follow" else [result]:
            responses.append(response)  # noqa: PERF402 (a stream may fail after some responses)
    except grpc.RpcError as error:
        trailers = [tuple(each) for each in error.trailing_metadata()]
        # A member refuses an unknown method before the call reaches the service, in other words.
        return error.code().name, method == "Unwritten" or error.details(), trailers, responses
    return "OK", responses


@pytest.mark.parametrize("seed", range(short_or_long(1, 10)))
def test_the_same_calls_have_the_same_outcomes(seed):
    rnd, tester, codes = Random(seed), ServiceTester(Ledger), set()
    with LocalCluster(3, machine=Ledger, checked=True) as cluster, ExitStack() as stack:
        plain = [stack.enter_context(grpc.insecure_channel(each)) for each in cluster.endpoints]
        naming = ServiceChannel(cluster.client(timeout_s=TIMEOUT_S), metadata_keys=["tenant", ":caller"])
        for number in range(200):
            method, request = rnd.choice(METHODS), Entry(cents=rnd.randrange(2), note=rnd.choice(NOTES))
            metadata = [
                (key, rnd.choice("abcde")) for key in ("idempotency-key", "tenant") if rnd.random() < 0.4
            ]
            if caller := rnd.choice([None, None, "ann", "bob"]):
                expected = outcome(naming, method, request, [*metadata, (":caller", caller)])
            else:
                metadata.append(("authorization", "not listed"))
                expected = outcome(rnd.choice(plain), method, request, metadata)
            assert outcome(tester.channel(caller=caller), method, request, metadata) == expected, number
            codes.add(expected[0])
        eventually(lambda: same_state(cluster), "equal states")
        assert cluster.findings() == []
    assert codes == CODES
    assert tester.machine.settled
