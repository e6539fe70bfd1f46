"""Generated stubs on a ServiceChannel. tests/integration/services/ uses it with the blocking client."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock, patch

import grpc
import pytest

from paxos_rsm.grpcio import ServiceChannel, add_service_to_server
from paxos_rsm.services.messages.schema import schema_of
from tests.stage import simulated, staged
from tests.support.till import ADD, Entry, Till, stubs

pytestmark = simulated


@pytest.fixture
async def stage(simulated_loop, monkeypatch):
    monkeypatch.setattr(
        "paxos_rsm.services.callers.channel.time", SimpleNamespace(monotonic=simulated_loop.time)
    )
    async with staged(Till()) as each:
        yield each


@pytest.fixture(params=["client", "embedded"])
async def till(request, stage):
    async with stage.client() as client:
        caller = client if request.param == "client" else stage.server
        yield stubs.TillStub(ServiceChannel(caller, metadata_keys=["user"]))


async def status_of(calling):
    with pytest.raises(grpc.RpcError) as raised:
        await calling
    return raised.value.code().name


@pytest.mark.slow
async def test_a_query_waits_until_its_deadline(till, simulated_loop):
    waiting, began = asyncio.create_task(till.Get(Entry(cents=1))), simulated_loop.time()
    assert await status_of(till.Get(Entry(cents=1), timeout=15)) == "DEADLINE_EXCEEDED"
    assert simulated_loop.time() - began == pytest.approx(15, abs=0.1)
    assert await till.Add(Entry(cents=1)) == await waiting == Entry(cents=1)


async def test_errors_have_grpcs_codes(till, stage):
    assert await status_of(till.Add(Entry(cents=1), timeout=0)) == "DEADLINE_EXCEEDED"
    assert await status_of(till.Add(Entry(cents=1, note="x" * 100_000))) == "INVALID_ARGUMENT"
    assert await status_of(till.Unwritten(Entry())) == "UNIMPLEMENTED"
    assert stage.machine.cents == 0
    with pytest.raises(grpc.RpcError, match="UNIMPLEMENTED"):
        await anext(till.Follow(Entry()))
    stage.machine.then = lambda context: context.abort(grpc.StatusCode.NOT_FOUND, "gone")
    assert await status_of(till.Add(Entry())) == "NOT_FOUND"
    stage.hold()
    assert await status_of(till.Add(Entry(), timeout=1)) == "UNKNOWN"
    stage.release()


async def test_listed_metadata_arrives_and_mistakes_are_refused(till, stage):
    seen, metadata = [], (("user", "ann"), ("idempotency-key", "k"))
    stage.machine.then = lambda context: seen.append(context.invocation_metadata())
    for _ in range(2):
        await till.Add(Entry(), metadata=metadata)
    assert seen == [metadata]
    with pytest.raises(ValueError, match=r"authorization.*metadata_keys"):
        till.Add(Entry(), metadata=[("authorization", "secret")])
    with pytest.raises(TypeError, match="takes Entry"):
        till.Add({"cents": 1})


@pytest.mark.slow
async def test_the_members_say_which_methods_are_queries_and_are_asked_again_after_a_minute(stage):
    async def sent_as():
        sent.clear()
        await stubs.TillStub(ServiceChannel(client)).Add(Entry())
        return sent

    def spy(name):
        send = getattr(client, name)

        async def spying(*arguments, **options):
            sent.append(name)
            return await send(*arguments, **options)

        setattr(client, name, spying)

    async with stage.client() as client:
        sent = []
        spy("query")
        spy("submit")
        assert await sent_as() == ["query", "submit"]
        with patch.object(schema_of(Till).served[ADD], "is_query", True):
            assert await sent_as() == ["submit"]
            await asyncio.sleep(61)
            assert await sent_as() == ["query"]
        assert await sent_as() == ["query", "submit"]


async def test_a_channel_that_names_callers_keeps_their_keys_apart(stage):
    till = stubs.TillStub(ServiceChannel(stage.server, metadata_keys=[":caller"]))
    sent = [[("idempotency-key", "k"), (":caller", name)] for name in ("ann", "bob", "ann")]
    assert [(await till.Add(Entry(cents=1), metadata=each)).cents for each in sent] == [1, 2, 1]


async def test_a_failure_has_its_trailers(till, stage):
    trailers = (("reason", "closed"), ("more-bin", b"\xff"))
    status = SimpleNamespace(code=grpc.StatusCode.ABORTED, details="no", trailing_metadata=trailers)
    stage.machine.then = lambda context: context.abort_with_status(status)
    for method in (till.Add, till.Get):
        with pytest.raises(grpc.RpcError, match="ABORTED") as raised:
            await method(Entry())
        assert tuple(raised.value.trailing_metadata()) == trailers


async def test_the_constructor_names_a_mistake(stage):
    with pytest.raises(TypeError, match="takes a Client"):
        ServiceChannel("db1:2379")
    for keys in ("user", ["Idempotency-Key"]):  # the machine would ignore that key, and run a retry again
        with pytest.raises(TypeError, match="lowercase"):
            ServiceChannel(stage.server, metadata_keys=keys)


async def test_the_store_is_not_a_service():
    async with staged() as store, store.client() as client:
        till = stubs.TillStub(ServiceChannel(client))
        assert await status_of(till.Add(Entry())) == await status_of(till.Get(Entry())) == "UNIMPLEMENTED"


async def test_a_front_registers_its_methods_so_that_grpcios_metrics_name_them():
    server = Mock(spec=grpc.aio.Server)
    add_service_to_server(Till, SimpleNamespace(submit=AsyncMock()), server)
    registered = [
        (each.args[0], *each.args[1]) for each in server.add_registered_method_handlers.call_args_list
    ]
    assert registered == [("till.Till", "Add"), ("till.Till", "Get")]
