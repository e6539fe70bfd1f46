"""Blocking and asynchronous fronts with real servers."""

import asyncio
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from uuid import uuid4

import grpc
import pytest
from grpc import StatusCode
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.events import DataReceived, ResponseReceived, StreamEnded, StreamReset, TrailersReceived

from paxos_rsm import AsyncClient, Client
from paxos_rsm.grpcio import ServiceChannel, add_service_to_server
from tests.integration.services.bank import release
from tests.integration.services.fronts import IMPATIENT_S, KINDS, Bank, FrontKills, front, user_of
from tests.integration.services.named_till import NamedTill, check_refusal
from tests.integration.waiting import TIMEOUT_S, eventually
from tests.support.till import ADD, Entry, stubs

ANN = [("user", "ann")]
UNREACHED = Entry(cents=1_000_000)
"""Makes a query or a watch wait."""


@pytest.fixture(scope="module")
def member(new_shared_cluster):
    cluster = new_shared_cluster(1, machine=NamedTill)
    cluster.start(timeout_s=TIMEOUT_S)
    return cluster


@pytest.fixture(params=KINDS)
def kind(request):
    return request.param


@pytest.fixture
def till(kind, member):
    with front(kind, NamedTill, member) as (_, channel):
        yield stubs.TillStub(channel)


def add(till, user="ann", key=""):
    return till.Add(Entry(cents=1), TIMEOUT_S, [("user", user), ("idempotency-key", key)])


def test_methods_get_the_name_of_the_caller(till):
    assert [add(till, user).note for user in ("ann", "bob")] == ["ann", "bob"]
    assert till.Get(Entry(), TIMEOUT_S, ANN).note == "ann"
    unnamed = till.Add.future(Entry(), TIMEOUT_S)
    assert unnamed.code() == StatusCode.UNAUTHENTICATED
    assert "no caller" in unnamed.details()


def test_each_caller_has_separate_keys(till):
    key, before = str(uuid4()), add(till).cents
    expected = [Entry(cents=before + 1, note="ann"), Entry(cents=before + 2, note="bob")]
    assert [add(till, user, key) for user in ("ann", "bob", "ann", "bob")] == expected * 2
    assert add(till).cents == before + 3


def test_a_watch_gets_old_and_new_responses(till):
    first, second = add(till), add(till)
    watch = till.Follow(Entry(cents=first.cents - 1), TIMEOUT_S, ANN)
    assert [next(watch), next(watch)] == [first, second]
    assert add(till) == next(watch)


def test_error_details_arrive(till):
    for method in (till.Add, till.Get):
        check_refusal(method.future(Entry(note="fail"), TIMEOUT_S, ANN))
    last = add(till)
    stream = till.Follow(Entry(cents=last.cents - 1, note="fail"), TIMEOUT_S, ANN)
    assert next(stream) == last
    with pytest.raises(grpc.RpcError) as raised:
        next(stream)
    check_refusal(raised.value)


@pytest.mark.parametrize("end", ["deadline", "cancellation"])
def test_a_call_that_waits_frees_its_thread_or_task(kind, member, end):
    """The calls get no response, because grpcio itself would notice their end when it sends one."""
    tasks = []

    def caller(context):
        tasks.append(asyncio.current_task() if kind == "aio" else None)
        return user_of(context)

    def expires_at_the_front():
        assert till.Get.future(UNREACHED, 0.5, ANN).code() == StatusCode.DEADLINE_EXCEEDED
        return tasks

    with front(kind, NamedTill, member, caller=caller, threads=1) as (_, channel):
        till = stubs.TillStub(channel)
        if end == "deadline":
            eventually(expires_at_the_front, "query")
        else:
            watch = till.Follow(UNREACHED, metadata=ANN)
            eventually(lambda: tasks, "watch")
            assert watch.cancel()
        if kind == "aio":
            eventually(tasks[0].done, "end of the task")
        assert add(till).note == "ann"


def test_without_a_quorum_only_calls_that_are_safe_to_retry_get_unavailable(kind, new_cluster):
    # The leader must keep its role until it has accepted the commands.
    cluster = new_cluster(2, machine=NamedTill, options={"election-timeout": 3000})
    cluster.start(timeout_s=TIMEOUT_S)
    leader = cluster.wait_for_leader(TIMEOUT_S)
    (follower,) = (each for each in cluster if each.name != leader)
    with front(kind, NamedTill, cluster, timeout_s=2) as (_, channel):
        till = stubs.TillStub(channel)
        # The front connects, and learns that this method is a command.
        eventually(lambda: till.Add.future(Entry(), TIMEOUT_S, ANN).code() == StatusCode.OK, "command")
        follower.stop()
        unkeyed = till.Add.future(Entry(cents=1), TIMEOUT_S, ANN)
        keyed = till.Add.future(Entry(cents=1), TIMEOUT_S, [*ANN, ("idempotency-key", "k")])
        query = till.Get.future(Entry(), TIMEOUT_S, ANN)
        assert keyed.code() == query.code() == StatusCode.UNAVAILABLE
        assert unkeyed.code() == StatusCode.UNKNOWN
        assert all("was sent" in each.details() for each in (keyed, unkeyed))


async def test_wrong_arguments_raise_type_error(member):
    blocking, aio = grpc.server(ThreadPoolExecutor(1)), grpc.aio.server()
    async with AsyncClient(member.endpoints) as async_client:
        with Client(member.endpoints) as client:
            for words, *arguments in [
                ("subclass of ServiceMachine", NamedTill(), client, blocking),
                ("subclass of ServiceMachine", stubs.TillServicer, client, blocking),
                ("takes a Client", NamedTill, blocking, client),
                ("takes a Client", NamedTill, ServiceChannel(client), blocking),
                ("needs a Client", NamedTill, async_client, blocking),
                ("an AsyncClient", NamedTill, client, aio),
            ]:
                with pytest.raises(TypeError, match=words):
                    add_service_to_server(*arguments)


def add_with_h2(address, *headers):
    """Sends headers that grpcio's client would refuse. Returns the response, or the name of the status."""
    host, port = address.split(":")
    h2 = H2Connection(H2Configuration(validate_outbound_headers=False, normalize_outbound_headers=False))
    h2.initiate_connection()
    target = {":method": "POST", ":scheme": "http", ":path": ADD, ":authority": address}
    h2.send_headers(1, [*target.items(), *headers, ("content-type", "application/grpc"), ("te", "trailers")])
    request, body, answered = Entry(cents=1).SerializeToString(), b"", {}
    h2.send_data(1, len(request).to_bytes(5) + request, end_stream=True)
    with socket.create_connection((host, int(port)), TIMEOUT_S) as connection:
        while True:
            connection.sendall(h2.data_to_send())
            received = connection.recv(65536)
            assert received, "the front has closed the connection"
            for event in h2.receive_data(received):
                match event:
                    case ResponseReceived() | TrailersReceived():
                        answered.update(event.headers)
                    case DataReceived():
                        body += event.data
                    case StreamReset():  # the refusal of grpcio 1.76
                        return "INTERNAL"
                    case StreamEnded():
                        (code,) = (
                            each for each in StatusCode if each.value[0] == int(answered[b"grpc-status"])
                        )
                        return Entry.FromString(body[5:]) if code == StatusCode.OK else code.name


def test_raw_headers_give_neither_another_name_nor_another_result(kind, member):
    key, bob = str(uuid4()), ("user", "bob")
    with front(kind, NamedTill, member) as (address, _):
        of_ann = add_with_h2(address, *ANN, ("idempotency-key", key))
        assert of_ann.note == "ann"
        assert add_with_h2(address, *ANN, ("idempotency-key", key)) == of_ann

        # grpcio refuses an unknown pseudo-header before the front sees it.
        assert add_with_h2(address, (":caller", "ann")) == "INTERNAL"
        assert add_with_h2(address, (":caller", "ann"), bob) == "INTERNAL"

        scoped_key = "idempotency-key", f"ann\0{key}"
        assert add_with_h2(address, scoped_key) == "UNAUTHENTICATED"
        assert add_with_h2(address, scoped_key, bob) == Entry(cents=of_ann.cents + 1, note="bob")


def test_no_keyed_call_is_lost_or_repeated_when_the_leader_is_killed(new_cluster, tmp_path):
    cluster = new_cluster(3, machine="bank:Bank", environment=release(tmp_path / "bank"))
    cluster.start(timeout_s=TIMEOUT_S)
    with ExitStack() as stack:
        channels = {
            kind: stack.enter_context(front(kind, Bank, cluster, timeout_s=IMPATIENT_S))[1] for kind in KINDS
        }
        FrontKills(cluster, channels, ANN).run(kills=3)
