"""Methods of services: parsing requests, and mapping errors."""

import asyncio
import inspect
from types import SimpleNamespace

import grpc
import pytest

from paxos_rsm import errors
from paxos_rsm.calls.methods import BUG, STATUS_CODES, failure_of, methods_of, status_code_of
from paxos_rsm.errors import SessionExpired
from paxos_rsm.net.builtin.codes import StatusCode as Code
from paxos_rsm.net.builtin.codes import StatusError
from paxos_rsm.net.handlers import by_path
from paxos_rsm.v1 import lock_pb2
from tests.unit.server.fakes import serving

ERRORS = [
    (SessionExpired("gone"), Code.FAILED_PRECONDITION, "gone"),
    (StatusError(Code.NOT_FOUND, "not here"), Code.NOT_FOUND, "not here"),
    (KeyError("a secret"), Code.INTERNAL, BUG),
]


def raising(error):
    """Returns a handler that raises this error."""

    async def behave(_request, _context):
        raise error

    return behave


def test_a_misspelt_handler_is_an_error():
    with pytest.raises(KeyError, match="Campain"):
        methods_of(["test.Election"], SimpleNamespace(Campain=None))
    with pytest.raises(KeyError, match="Putt"):
        by_path(["test.KV"], {"Putt": None})


@pytest.mark.parametrize(("error", "code", "details"), ERRORS)
async def test_what_is_raised_becomes_the_status(error, code, details, caplog):
    behave = raising(error)
    servicer = SimpleNamespace(Campaign=behave, Observe=behave)
    methods = methods_of(["test.Election"], servicer) | methods_of(
        ["test.Lease"], SimpleNamespace(LeaseKeepAlive=behave)
    )
    async with serving(methods) as (_, channel):
        for kind, path in (
            ("unary_unary", "Election/Campaign"),
            ("unary_stream", "Election/Observe"),
            ("stream_stream", "Lease/LeaseKeepAlive"),
        ):
            method = getattr(channel, kind)(f"/test.{path}")
            call = method() if kind == "stream_stream" else method(b"")
            assert ((await call.code()).value[0], await call.details()) == (code, details), kind
            if kind != "stream_stream":
                call = method(b"\xff\xff\xff")
                assert await call.code() == grpc.StatusCode.INVALID_ARGUMENT
                assert "3 bytes do not parse as a paxos_rsm.v1." in await call.details()
    assert ("a secret" in caplog.text) == isinstance(error, KeyError)


async def test_a_client_that_has_left_is_no_bug(caplog):
    left = asyncio.Event()
    ended = asyncio.get_running_loop().create_future()

    async def stubborn(_request, _context):
        try:
            left.set()
            await asyncio.sleep(60)
        except asyncio.CancelledError:
            ended.set_result(True)
        raise SessionExpired("nobody hears this")

    async with serving(methods_of(["test.Lock"], SimpleNamespace(Lock=stubborn))) as (_, channel):
        method = channel.unary_unary("/test.Lock/Lock")
        call = method(b"")
        await left.wait()
        call.cancel()
        assert await ended
    # gRPC's poller may still call the event loop of an earlier test (grpc #25364). asyncio logs that.
    assert not [record for record in caplog.records if record.name != "asyncio"]


async def test_a_check_runs_before_its_method_and_may_refuse_the_call():
    answered = []

    async def answer(request, call):
        answered.append(call.path)
        return lock_pb2.UnlockResponse()

    async def check(call):
        if call.path == "/test.Lock/Unlock":
            raise StatusError(Code.PERMISSION_DENIED, "not you")

    names = ["test.Lock", "other.Lock"]
    async with serving(methods_of(names, SimpleNamespace(Unlock=answer), check)) as (server, channel):
        call = channel.unary_unary("/test.Lock/Unlock")(b"")
        assert (await call.code(), await call.details()) == (grpc.StatusCode.PERMISSION_DENIED, "not you")
        await channel.unary_unary("/other.Lock/Unlock")(b"")
        assert answered == ["/other.Lock/Unlock"]
        assert [each.started for each in server.calls.methods.values()] == [1, 1], "each name has counters"


def every_error():
    """Returns all error classes of the package."""
    found = [each for _, each in inspect.getmembers(errors, inspect.isclass)]
    return [each for each in found if issubclass(each, errors.PaxosRsmError)]


def test_every_error_has_a_status_and_none_means_success():
    assert len(every_error()) >= 20
    assert all(status_code_of(each("x")) != Code.OK for each in every_error())
    assert set(STATUS_CODES) <= set(every_error())
    derived = type("FullQueue", (errors.ResourceExhausted,), {})
    assert status_code_of(derived("x")) == Code.RESOURCE_EXHAUSTED


def test_a_failure_has_the_status_and_says_whether_the_command_was_executed():
    never_executed = (
        errors.InvalidArgument,
        errors.Unavailable,
        errors.ResourceExhausted,
        errors.DeadlineExceeded,
    )
    for error in every_error():
        failure = failure_of(error("why"), 7)
        assert (failure.message, failure.first_seq) == ("why", 7), error
        assert failure.code == status_code_of(error("why")), error
        assert failure.session_expired == (error is errors.SessionExpired), error
        assert failure.not_executed == issubclass(error, never_executed), error
        # If a whole session fails, some of its commands may have been executed.
        assert not failure_of(error("why")).not_executed, error
