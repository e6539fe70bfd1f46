"""Calls of a user's gRPC service."""

from json import JSONDecodeError

from paxos_rsm.grpcio import no_side_effects
from paxos_rsm.servicer.calls import decode_result, response_of
from paxos_rsm.servicer.text import call_text, result_text
from paxos_rsm.testing.servicers import DrawnRequests
from paxos_rsm.wire.codes import StatusError
from tests.campaigns.fuzz.target import Target, require
from tests.support.till import AT, Entry, Till, add, call_of, noticed, restored


class EchoingTill(Till):
    idempotency_bytes = 500

    def Add(self, request, context):
        context.invocation_metadata()
        return request

    @no_side_effects
    def Follow(self, request, context):
        yield Entry(note=ascii(context.cursor))
        context.checkpoint((request.cents, request.note))
        context.retry_on_change()


def execute(command):
    till = noticed(EchoingTill())
    add(till, key="earlier")
    result = till.apply(command, AT)
    require(restored(EchoingTill(), till).apply(command, AT) == result, "a retry gets another result")
    require((call_text(command) + result_text(command, result)).isprintable(), "the text is not escaped")
    require(till.idempotency_usage(0) > 0, "a receipt is not counted")
    response_of(result)


def make(rng):
    return None, DrawnRequests(EchoingTill).command(rng, 0, 0)


def follow(query):
    """A ServiceChannel sends back the query of a stream's next page, so its cursor comes from outside."""
    till = noticed(EchoingTill())
    before = till.digest()
    decode_result(till.query(query))
    require(till.digest() == before, "a stream has changed the state")


def make_next_query(rng):
    first = call_of("/till.Till/Follow", cents=rng.randrange(100), note=rng.choice(["", "a", "é"]))
    return None, decode_result(noticed(EchoingTill()).query(first)).next_query


BAD_CURSOR = (JSONDecodeError, UnicodeDecodeError, TypeError, RecursionError)
"""The server answers an exception in a query with an error."""
TARGETS = [
    Target("service-call", make, execute, (StatusError,)),
    Target("service-stream", make_next_query, follow, BAD_CURSOR),
]
