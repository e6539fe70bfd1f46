"""The rules of FailoverChannel, with scripted members and a simulated clock."""

import asyncio
import math
from random import Random
from types import SimpleNamespace

import grpc
import pytest

from paxos_rsm.grpcio import FailoverChannel, ServiceChannel
from paxos_rsm.net.builtin.codes import StatusCode, StatusError
from paxos_rsm.services.callers import failover
from paxos_rsm.services.callers.channel import rpc_error
from paxos_rsm.services.messages import calls
from tests.support.till import ADD, Entry, call_of, stubs

OK, SILENT = "answers", "is silent"
LOST = rpc_error(StatusCode.UNAVAILABLE, "connection reset")
NO_LEADER = rpc_error(StatusCode.UNAVAILABLE, "not executed: no leader")
REFUSALS = [
    rpc_error(StatusCode.RESOURCE_EXHAUSTED, "too many calls"),
    rpc_error(StatusCode.UNIMPLEMENTED, "no such method"),
    rpc_error(StatusCode.UNAUTHENTICATED, "the token has expired"),
    rpc_error(StatusCode.INVALID_ARGUMENT, "not executed: too large"),
    rpc_error(StatusCode.UNAVAILABLE, "not executed: rate limit", (calls.PUSHBACK, "100")),
]
OWN_FAILURES = [
    rpc_error(StatusCode.NOT_FOUND, "no such account"),
    *(rpc_error(code, "not executed: closed today", (calls.PUSHBACK, "-1")) for code in calls.RETRIED),
]


class Members:
    """Three members that treat the attempts as the script says. Its last step repeats."""

    def __init__(self, monkeypatch, is_async):
        self.now = self.slept = 0.0
        self.script, self.attempts, self.is_async = [OK], [], is_async
        clock = SimpleNamespace(
            monotonic=lambda: self.now, time=lambda: self.now + self.slept, sleep=self.sleep
        )
        monkeypatch.setattr(failover, "time", clock)
        monkeypatch.setattr(failover, "asyncio", SimpleNamespace(sleep=self.sleep_async))
        self.stub = stubs.TillStub(FailoverChannel(self.channel(number) for number in range(3)))

    def sleep(self, seconds):
        self.now += seconds

    async def sleep_async(self, seconds):
        self.now += seconds

    def channel(self, member):
        def attempt(request, **options):
            self.attempts.append(SimpleNamespace(member=member, at=self.now, cents=request.cents, **options))
            self.attempts[-1].step = step = self.script.pop(0) if self.script[1:] else self.script[0]
            return step() if callable(step) else step

        def unary(request, **options):
            if (step := attempt(request, **options)) == OK:
                return Entry(cents=1)
            if step == SILENT:
                self.now += options["timeout"] or math.inf
                step = rpc_error(StatusCode.DEADLINE_EXCEEDED, "Deadline Exceeded")
            raise step

        async def unary_async(request, **options):
            return unary(request, **options)

        def streaming(request, **options):
            return Stream(attempt(request, **options))

        methods = {
            "unary_unary": lambda *_, **__: unary_async if self.is_async else unary,
            "unary_stream": lambda *_, **__: streaming,
        }
        kind = type("Channel", (grpc.aio.Channel if self.is_async else grpc.Channel,), methods)
        kind.__abstractmethods__ = frozenset()
        return kind()

    def add(self, *script, request=None, **options):
        """Returns the cents, or the error."""
        self.script, self.attempts, self.now = list(script), [], 0.0
        try:
            result = self.stub.Add(request or Entry(cents=5), **options)
            return (asyncio.run(result) if self.is_async else result).cents
        except grpc.RpcError as error:
            return error

    def follow(self, *script, most=math.inf):
        """Returns the responses, and the error if there is one."""
        self.script, self.attempts, found = list(script), [], []
        call = self.stub.Follow(Entry())

        async def read():
            while len(found) < most and (
                each := await anext(call, None) if self.is_async else next(call, None)
            ):
                found.append(each)
            await call.aclose() if self.is_async else call.close()

        try:
            asyncio.run(read())
        except grpc.RpcError as error:
            found.append(error)
        return found


class Stream:
    def __init__(self, steps):
        self.steps = steps

    def __iter__(self):
        for step in self.steps:
            if isinstance(step, Exception):
                raise step
            yield step

    async def __aiter__(self):
        for step in self:
            yield step

    def cancel(self):
        self.steps.append("cancelled")


@pytest.fixture(params=["blocking", "asyncio"])
def members(request, monkeypatch):
    return Members(monkeypatch, request.param == "asyncio")


def test_attempts_share_a_key_and_a_request_and_later_calls_avoid_the_failed_members(members):
    request = Entry(cents=5)
    assert (
        members.add(lambda: request.Clear() or LOST, SILENT, OK, request=request, metadata=[("a", "b")]) == 1
    )
    first, _, last = attempts = members.attempts
    assert {each.member for each in attempts} == {0, 1, 2}
    assert {(each.metadata, each.cents) for each in attempts} == {(first.metadata, 5)}
    assert calls.has_key(first.metadata)
    assert ("a", "b") in first.metadata
    assert members.add(OK) == 1
    assert members.attempts[0].member == last.member
    assert members.attempts[0].metadata[0] != first.metadata[0]


def test_an_attempt_has_one_key_which_is_the_callers_unless_that_is_empty(members):
    def key_for(metadata):
        members.add(OK, metadata=metadata)
        [key] = [value for name, value in members.attempts[0].metadata if name == calls.IDEMPOTENCY_KEY]
        return key

    assert key_for(grpc.aio.Metadata((calls.IDEMPOTENCY_KEY, "own"))) == "own"
    assert key_for([(b"idempotency-key", b"own"), ("other-bin", memoryview(b"x"))]) == b"own"
    assert key_for((calls.IDEMPOTENCY_KEY, each) for each in ("", "own", "later")) == "own"
    for blank in ("", " ", b"", None):
        assert key_for([(calls.IDEMPOTENCY_KEY, blank)]).strip()


def test_a_method_that_refuses_a_short_attempt_gets_the_full_time_from_then_on(members):
    too_short = rpc_error(StatusCode.FAILED_PRECONDITION, "not executed: slow", calls.SHORT_ATTEMPT)
    assert members.add(too_short, OK, timeout=30) == 1
    short, full = members.attempts
    assert (short.timeout, full.timeout, short.member) == (2, 30, full.member)
    assert set(short.metadata) - set(full.metadata) == {calls.SHORT_ATTEMPT}
    assert members.add(LOST, OK) == 1
    assert [each.timeout for each in members.attempts] == [None, None]
    assert members.add(too_short) is too_short  # a method has passed on the trailers of another service


def test_only_an_attempt_that_would_be_repeated_is_marked_as_short(members):
    members.add(SILENT, timeout=10)
    assert [calls.SHORT_ATTEMPT in each.metadata for each in members.attempts] == [True, True, False]


def test_a_stream_that_may_have_written_is_not_denied(members):
    busy = rpc_error(StatusCode.RESOURCE_EXHAUSTED, "not executed: too many calls")
    assert members.follow([NO_LEADER], [busy]) == [busy]
    [error] = members.follow([LOST], [busy])
    assert error.code() == grpc.StatusCode.UNAVAILABLE
    assert "not executed" not in error.details()


@pytest.mark.parametrize("kind", ["stream_unary", "stream_stream"])
def test_streams_of_requests_go_to_the_members_in_turn(kind):
    def channel(member):
        def function(requests):
            return member

        function.future = function
        return SimpleNamespace(unary_unary=None, **{kind: lambda path: function})

    new_function = getattr(FailoverChannel(map(channel, range(3))), kind)
    upload = new_function("/files.Files/Upload")
    assert {upload([]), upload.future([]), new_function("/files.Files/Upload")([])} == {0, 1, 2}


@pytest.mark.parametrize(
    ("timeout", "shares"),
    [(1, [1]), (10, [2, 4, 4]), (600, [2, 4, 8, 16, 569.8]), (None, [2, 4, 8, 16, None])],
)
def test_the_time_of_an_attempt_doubles_and_the_last_gets_the_rest(members, timeout, shares):
    assert members.add(SILENT, timeout=timeout).code() == grpc.StatusCode.DEADLINE_EXCEEDED
    assert [each.timeout for each in members.attempts] == pytest.approx(shares)


def test_no_attempt_begins_or_waits_after_45_seconds(members):
    assert members.add(LOST, wait_for_ready=True) is LOST
    assert 44 < members.attempts[-1].at <= 45
    assert {each.wait_for_ready for each in members.attempts} == {False}


@pytest.mark.parametrize("members", ["blocking"], indirect=True)
def test_closing_the_channels_ends_a_call_with_a_status(members):
    closed = ValueError("Cannot invoke RPC on closed channel!")
    assert members.add(rpc_error(StatusCode.CANCELLED, "closed"), closed).code() == grpc.StatusCode.CANCELLED
    assert len(members.attempts) == 2
    with pytest.raises(ValueError, match="closed"):
        members.add(closed)


def test_a_suspend_of_the_machine_counts(members):
    assert members.add(lambda: setattr(members, "slept", 3600) or LOST, OK) is LOST


@pytest.mark.parametrize("failure", OWN_FAILURES)
def test_a_commands_own_failure_is_passed_on_at_once(members, failure):
    assert members.add(failure, OK) is failure
    assert members.add(LOST, failure, OK) is failure


@pytest.mark.parametrize("refusal", REFUSALS)
def test_a_refusal_is_passed_on_only_if_nothing_may_have_run(members, refusal):
    assert members.add(NO_LEADER, refusal, OK) is refusal
    error = members.add(LOST, NO_LEADER, refusal, OK)
    assert error.code() == grpc.StatusCode.UNAVAILABLE
    assert refusal.code().name in error.details()


@pytest.mark.slow
def test_no_sequence_of_failures_denies_an_attempt_that_may_have_run(members):
    rng = Random(0)
    for _ in range(200):
        script = rng.choices([LOST, SILENT, NO_LEADER], k=rng.randrange(8))
        error = members.add(*script, rng.choice([NO_LEADER, *REFUSALS]), timeout=rng.choice([0.1, 3, 50]))
        may_have_run = any(each.step in (LOST, SILENT) for each in members.attempts)
        denies = error in REFUSALS or "not executed" in error.details()
        assert denies != may_have_run


def test_a_stream_fails_over_only_until_its_first_response(members):
    assert members.follow([LOST], [NO_LEADER], [1, 2]) == [1, 2]
    assert {each.timeout for each in members.attempts} == {None}
    assert members.follow([LOST], [1, LOST], [1, 2]) == [1, LOST]
    assert members.follow([LOST], REFUSALS[:1]) == REFUSALS[:1]
    assert members.follow(steps := [1, 2], most=1) == [1]
    assert steps[-1] == "cancelled"


def test_each_channel_names_the_other(members):
    client, aio = SimpleNamespace(submit=None), SimpleNamespace(is_async=True)
    mixed = [members.channel(0), Members.channel(aio, 0), Members.channel(SimpleNamespace(is_async=False), 0)]
    for wrong in (client, [client], [], "127.0.0.1:1", ["127.0.0.1:1"], members.channel(0), mixed):
        with pytest.raises(TypeError, match="ServiceChannel"):
            FailoverChannel(wrong)
    with pytest.raises(TypeError, match="FailoverChannel"):
        ServiceChannel(mixed)


@pytest.mark.parametrize(
    ("result", "key", "pushback"),
    [
        *((calls.failure(code, "not executed: closed"), "k", ["-1"]) for code in calls.RETRIED),
        (calls.failure(StatusCode.UNAVAILABLE, "closed"), "", []),
        (calls.failure(StatusCode.NOT_FOUND, "closed"), "k", []),
        (
            calls.failure(
                StatusCode.UNAVAILABLE, "", [calls.ServiceCall.Header(key=calls.PUSHBACK, value=b"5")]
            ),
            "k",
            ["5"],
        ),
        (calls.STARTING, "k", []),
        (calls.FULL, "k", []),
    ],
)
def test_only_a_failure_that_a_key_keeps_forbids_retries(result, key, pushback):
    with pytest.raises(StatusError) as raised:
        calls.response_of(result, call_of(ADD, key))
    assert [value for name, value in raised.value.trailers if name == calls.PUSHBACK] == pushback


BUSY = rpc_error(StatusCode.RESOURCE_EXHAUSTED, "not executed: too many calls; use another one")


@pytest.mark.parametrize(
    ("script", "attempts", "outcome"),
    [
        ([BUSY, OK], 2, "OK"),
        ([BUSY, NO_LEADER, OK], 3, "OK"),
        ([BUSY], 3, "RESOURCE_EXHAUSTED"),
        ([BUSY, NO_LEADER], 3, "RESOURCE_EXHAUSTED"),
        ([NO_LEADER, BUSY], 4, "RESOURCE_EXHAUSTED"),
        ([BUSY, BUSY, LOST], 3, "UNAVAILABLE"),
        ([LOST, BUSY], 4, "UNAVAILABLE"),
        ([BUSY, OWN_FAILURES[0]], 2, "NOT_FOUND"),
        (
            [rpc_error(StatusCode.RESOURCE_EXHAUSTED, "not executed: the table is full")],
            1,
            "RESOURCE_EXHAUSTED",
        ),
        ([rpc_error(StatusCode.RESOURCE_EXHAUSTED, "no stock; use another one")], 1, "RESOURCE_EXHAUSTED"),
    ],
)
def test_after_a_busy_member_each_other_one_is_tried_once(members, script, attempts, outcome):
    result = members.add(*script)
    assert (len(members.attempts), "OK" if result == 1 else result.code().name) == (attempts, outcome)
    assert len({each.member for each in members.attempts[-3:]}) == min(attempts, 3)
    assert len({dict(each.metadata)[calls.IDEMPOTENCY_KEY] for each in members.attempts}) == 1


def test_a_stream_leaves_a_busy_member_only_before_its_first_response(members):
    assert members.follow([BUSY], [Entry(cents=1), BUSY], [Entry(cents=2)]) == [Entry(cents=1), BUSY]


@pytest.fixture
def blocking(monkeypatch):
    return Members(monkeypatch, is_async=False)


@pytest.mark.parametrize("when", ["before the first read", "as an attempt begins", "after a response"])
def test_a_cancelled_stream_makes_no_further_attempt(blocking, when):
    steps = [Entry(cents=1), Entry(cents=2)]
    stream = blocking.stub.Follow(Entry())
    blocking.script = [lambda: stream.cancel() and steps] if when == "as an attempt begins" else [steps]
    if when == "after a response":
        next(stream)
    if when != "as an attempt begins":
        stream.cancel()
    with pytest.raises(grpc.RpcError) as raised:
        next(stream)
    assert raised.value.code().name == "CANCELLED"
    if when == "before the first read":
        assert not blocking.attempts
    else:
        assert (len(blocking.attempts), steps[-1]) == (1, "cancelled")


@pytest.mark.parametrize("end", ["close", "throw", "drop"])
def test_a_stream_is_still_a_generator(blocking, end):
    steps = [Entry(cents=1), Entry(cents=2)]
    blocking.script = [steps]
    stream = blocking.stub.Follow(Entry())
    assert stream.send(None).cents == 1
    if end == "close":
        stream.close()
    elif end == "throw":
        with pytest.raises(KeyError):
            stream.throw(KeyError())
    else:
        del stream
    assert steps[-1] == "cancelled"


def test_an_interceptor_gets_the_channels_own_error_as_a_finished_call():
    script, seen = [LOST, REFUSALS[0]], []

    def with_call(*_arguments, **_options):
        raise script.pop(0)

    class Noting(grpc.UnaryUnaryClientInterceptor):
        def intercept_unary_unary(self, continuation, details, request):
            outcome = continuation(details, request)
            outcome.add_done_callback(lambda call: seen.append((call.done(), call.exception().code().name)))
            return outcome

    member = SimpleNamespace(unary_unary=lambda *_, **__: SimpleNamespace(with_call=with_call))
    channel = grpc.intercept_channel(FailoverChannel([member, member]), Noting())
    with pytest.raises(grpc.RpcError, match="earlier attempt"):
        channel.unary_unary(ADD)(b"")
    assert seen == [(True, "UNAVAILABLE")]
