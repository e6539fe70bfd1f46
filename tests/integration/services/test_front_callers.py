"""What the function ``caller`` of a front may do, and a front that the members refuse."""

from contextvars import ContextVar
from types import SimpleNamespace

import grpc
import pytest
from grpc import StatusCode

from tests.integration.services.fronts import KINDS, front
from tests.integration.services.named_till import NamedTill
from tests.integration.waiting import TIMEOUT_S
from tests.support.till import Entry, stubs

REFUSAL = SimpleNamespace(code=StatusCode.PERMISSION_DENIED, details="no", trailing_metadata=())


@pytest.fixture(scope="module")
def member(new_shared_cluster):
    cluster = new_shared_cluster(1, machine=NamedTill)
    cluster.start(timeout_s=TIMEOUT_S)
    return cluster


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize(
    ("caller", "code", "word"),
    [
        (lambda context: context.abort(REFUSAL.code, "no") and "ann", REFUSAL.code, "no"),
        (lambda context: context.abort_with_status(REFUSAL) and "ann", REFUSAL.code, "no"),
        (lambda context: b"ann", StatusCode.UNKNOWN, "must return str"),
    ],
    ids=["abort", "abort_with_status", "bytes"],
)
def test_a_call_that_gets_no_valid_name_is_not_executed(kind, member, caller, code, word):
    with front(kind, NamedTill, member, caller=caller) as (_, channel):
        call = stubs.TillStub(channel).Add.future(Entry(cents=1), TIMEOUT_S)
        assert (call.code(), word in call.details()) == (code, True)


def test_caller_must_be_a_plain_function(member):
    async def awaiting(context): ...

    for caller in (awaiting, "ann"):
        with (
            pytest.raises(TypeError, match="plain function"),
            front("blocking", NamedTill, member, caller=caller),
        ):
            pass


def test_a_stream_is_named_before_a_blocking_interceptor_resets_its_variable(member):
    subject = ContextVar("subject", default=None)

    class Naming(grpc.ServerInterceptor):
        def intercept_service(self, continuation, details):
            def named(request, context):
                token = subject.set("ann")
                try:
                    return (handler.unary_stream or handler.unary_unary)(request, context)
                finally:
                    subject.reset(token)

            handler = continuation(details)
            return handler._replace(
                unary_stream=handler.unary_stream and named, unary_unary=handler.unary_unary and named
            )

    with front("blocking", NamedTill, member, caller=lambda _: subject.get(), interceptors=[Naming()]) as (
        _,
        channel,
    ):
        till = stubs.TillStub(channel)
        added = till.Add(Entry(cents=1), TIMEOUT_S)
        assert next(till.Follow(Entry(cents=added.cents - 1), TIMEOUT_S)).note == "ann"


@pytest.mark.parametrize("kind", KINDS)
def test_a_front_that_cannot_use_the_members_does_not_blame_the_request(kind, member):
    with_tls = SimpleNamespace(endpoints=[f"https://{member.endpoints[0]}"])
    with front(kind, NamedTill, with_tls) as (_, channel):
        call = stubs.TillStub(channel).Add.future(Entry(), TIMEOUT_S)
        assert (call.code(), "TLS" in call.details()) == (StatusCode.UNAVAILABLE, True)
