"""Calls of a user's gRPC service."""

from paxos_rsm.services.servicer.calls import response_of
from paxos_rsm.services.servicer.text import call_text, result_text
from paxos_rsm.testing.servicers import DrawnRequests
from paxos_rsm.wire.codes import StatusError
from tests.campaigns.fuzz.target import Target, require
from tests.support.till import AT, Till, add, noticed, restored


class EchoingTill(Till):
    idempotency_bytes = 500

    def Add(self, request, context):
        context.invocation_metadata()
        return request


def execute(command):
    till = noticed(EchoingTill())
    add(till, key="earlier")
    result = till.apply(command, AT)
    require(restored(EchoingTill(), till).apply(command, AT) == result, "a retry gets another result")
    require((call_text(command) + result_text(command, result)).isprintable(), "the text is not escaped")
    response_of(result)


def make(rng):
    return None, DrawnRequests(EchoingTill).command(rng, 0, 0)


TARGETS = [Target("service-call", make, execute, (StatusError,))]
