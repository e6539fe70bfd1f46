"""Requests of clients for etcd's services, which run over a replica without a cluster.

Each input has its own services, whose store has some content. A refused request must not change anything, and a
closed stream must leave nothing behind.
"""

import asyncio
import json
from collections import defaultdict
from contextlib import asynccontextmanager

from paxos_rsm._proto import election_pb2, kv_pb2, watch_pb2
from paxos_rsm.codec.services import message_types
from paxos_rsm.machines.kv.machine import KeyValueMachine
from paxos_rsm.machines.kv.types import Compact, DeleteRange, LeaseGrant, Put
from paxos_rsm.paxos.types import join_frames, split_frames
from paxos_rsm.server.etcd.gateway_calls import (
    ROUTES,
    json_objects,
    routes,
)
from paxos_rsm.server.etcd.services import EtcdServices
from paxos_rsm.server.rpc import BUG, StatusError, status_of_error
from paxos_rsm.wire.codes import RpcError, StatusCode
from paxos_rsm.wire.http2_streams import StreamGone
from paxos_rsm.wire.inner_channel import InnerChannel
from paxos_rsm.wire.rpc_server import Server
from paxos_rsm.wire.server_call import ServerCalls
from tests.fuzz import values
from tests.fuzz.target import Broken, Target, require, run
from tests.unit.server.fakes import FakeReplica, config, screen

TURNS_MAX = 60
"""Iterations of the event loop after the last message of the client. The replica needs one for a decision."""
PATHS = sorted(ROUTES)
METHODS = routes()
LEASE = 7
ELECTED = election_pb2.LeaderKey(name=b"e", key=b"e/7", rev=4, lease=LEASE)
CONTENT = (
    Put(b"k", b"1"),
    LeaseGrant(60, LEASE),
    Put(b"k", b"2", LEASE),
    Put(ELECTED.key, b"me", LEASE),
    Put(b"gone", b""),
    DeleteRange(b"gone"),
    Compact(2),
)
"""After these commands the store is at revision 6 and compacted at 2."""


class _Stage:
    """A server's services, and one call."""

    def __init__(self):
        self.replica = FakeReplica()
        machine = self.replica.kv
        if not isinstance(machine, KeyValueMachine):
            raise Broken("the replica has another machine")
        self.machine = machine
        for command in CONTENT:
            self.machine.execute(command)
        self.machine.take_timers()
        self.etcd = EtcdServices(self.replica, machine, config())
        self.server = Server(ServerCalls(self.etcd.methods, status_of=status_of_error))

    @property
    def state(self):
        """Returns the state that a refused request must not change."""
        return self.machine.revision, self.machine.digest(), self.machine.lease_ids()

    async def call(self, path, said, between=lambda: None):
        """Sends messages and closes the call.

        Returns the responses. Raises RpcError if the server ends the call first.
        """
        method = METHODS[path]
        answers = []
        with InnerChannel(self.server) as channel:
            call = await channel.stream(method.path, on_message=answers.append)
            try:
                for message in said:
                    await asyncio.sleep(0)
                    between()
                    call.write_nowait(message)
                call.done_writing()
                for _ in range(TURNS_MAX + 4 * len(said)):
                    await asyncio.sleep(0)
                    if call.is_over:
                        break
            except (RpcError, StreamGone):
                pass  # the server has ended the call already
            if call.error is not None:
                code, details = call.error.code, call.error.details
                require(code is not StatusCode.INTERNAL, f"it ended with {code}: {details}")
                require(bool(details), f"{code} without a message")
                raise call.error
            if not call.is_over:
                call.cancel()
                for _ in range(TURNS_MAX):
                    await asyncio.sleep(0)
        for answer in answers:
            method.response_type.FromString(answer)
        return answers


@asynccontextmanager
async def _staged():
    unforeseen = []
    asyncio.get_running_loop().set_exception_handler(lambda _loop, context: unforeseen.append(str(context)))
    stage = _Stage()
    try:
        yield stage
    finally:
        stage.etcd.stop()
        await stage.etcd.drain(1.0)
        stage.etcd.close()
        require(not unforeseen, f"{unforeseen[:1]}")


# ---- one request ---------------------------------------------------------------------------------------------


def _make_call(rng):
    number = rng.randrange(len(PATHS))
    request, _ = message_types(ROUTES[PATHS[number]])
    return None, bytes((number,)) + values.protobuf(rng, request).SerializeToString()


async def _ask(path, request):
    async with _staged() as stage:
        before = stage.state
        try:
            await stage.call(path, [request])
        except RpcError as error:
            require(stage.state == before, f"it was refused ({error.details}) and has changed something")
            raise


def _take_call(data):
    if data:
        run(_ask(PATHS[data[0] % len(PATHS)], data[1:]))


# ---- streams -------------------------------------------------------------------------------------------------


def _make_watches(rng):
    said = [values.protobuf(rng, watch_pb2.WatchRequest) for _ in range(rng.randint(1, 5))]
    return None, join_frames([message.SerializeToString() for message in said])


async def _watch(said):
    async with _staged() as stage:
        revisions = iter(range(1 << 30))

        def write():
            stage.machine.execute(Put(b"k%d" % (next(revisions) % 3), b"v", LEASE))
            stage.replica.ask_turn()
            for applied in stage.replica._applied_watchers:
                applied()

        service = stage.etcd._watches
        require(service is not None, "there is no Watch service")
        answers = []
        try:
            answers = await stage.call("watch", said, write)
        finally:
            if service is not None:
                left = (service.watches_bytes, len(service.streams), len(service.hub))
                require(left == (0, 0, 0), f"a closed stream is still stored: {left}")
        _check_watches([watch_pb2.WatchResponse.FromString(answer) for answer in answers])


def _check_watches(answers):
    """Checks the responses for each watch: created, then events in order, then canceled."""
    open_watches = set()
    seen = defaultdict(int)
    for answer in answers:
        number = answer.watch_id
        require(answer.cancel_reason != BUG, "internal server error")
        if answer.created and not answer.canceled:
            require(number not in open_watches, f"watch {number} was created twice")
            open_watches.add(number)
            seen[number] = 0
        elif answer.canceled and not answer.created:
            require(number in open_watches, f"watch {number} was canceled but does not exist")
            open_watches.discard(number)
        for event in answer.events:
            require(number in open_watches, f"events of watch {number}, which does not exist")
            require(event.kv.mod_revision >= seen[number], f"watch {number} went back")
            seen[number] = event.kv.mod_revision


def _take_watches(data):
    run(_watch(list(split_frames(data))))


def _make_keep_alives(rng):
    ids = [rng.choice((LEASE, 0, -1, values.number(rng))) for _ in range(rng.randint(1, 5))]
    return None, join_frames([kv_pb2.LeaseKeepAliveRequest(ID=each).SerializeToString() for each in ids])


async def _keep_alive(said):
    async with _staged() as stage:
        answers = await stage.call("lease/keepalive", said)
        asked = [kv_pb2.LeaseKeepAliveRequest.FromString(each).ID for each in said]
        told = [kv_pb2.LeaseKeepAliveResponse.FromString(each) for each in answers]
        require([each.ID for each in told] == asked[: len(told)], "answers in another order")
        require(all((each.TTL > 0) == (each.ID == LEASE) for each in told), "a lease that does not exist")
        require(len(told) == len(said) or len(said) > TURNS_MAX, f"{len(told)} answers to {len(said)}")


def _take_keep_alives(data):
    run(_keep_alive(list(split_frames(data))))


# ---- the gateway's streams -----------------------------------------------------------------------------------


def _make_objects(rng):
    objects = [
        {"create_request": {"key": rng.choice(("Zm9v", "", "e30=")), "watch_id": rng.choice((1, "2"))}},
        {"cancel_request": {"watch_id": rng.randint(-9, 9)}, "unknown": [{"}": "{"}, None, 1.5]},
        {"progress_request": {}},
        {},
    ]
    chosen = [rng.choice(objects) for _ in range(rng.randint(1, 4))]
    space = rng.choice(("", "\n", " \r\n\t"))
    return None, bytes((rng.randint(1, 20),)) + space.join([json.dumps(each) for each in chosen]).encode()


async def _objects(data, size):
    async def chunks():
        for at in range(0, len(data), size):
            yield data[at : at + size]

    found = []
    try:
        async for each in json_objects(watch_pb2.WatchRequest, chunks(), 1 << 20, screen()):
            found.append(each)  # noqa: PERF401 (keeps what comes before an error)
    except StatusError as error:
        return found, error
    return found, None


async def _cut_alike(data, size):
    """Checks that the result does not depend on how the body is divided."""
    whole, refusal = await _objects(data, max(1, len(data)))
    cut, refusal_too = await _objects(data, size)
    require((whole, refusal is None) == (cut, refusal_too is None), f"cut at {size} the result is different")
    if refusal is not None:
        require(refusal.code is StatusCode.INVALID_ARGUMENT, f"{refusal.code}")
        raise refusal


def _take_objects(data):
    if data:
        run(_cut_alike(data[1:], data[0] or 1))


TARGETS = (
    Target(
        "server-call",
        ("server.rpc:parse",),
        _make_call,
        _take_call,
        (RpcError,),
        proto_from=1,
        blows_up=False,
    ),
    Target(
        "server-watch",
        ("server.etcd.watch_service:_WatchCall.received",),
        _make_watches,
        _take_watches,
        (RpcError, ValueError),
        is_joined=True,
        blows_up=False,
    ),
    Target(
        "server-keep-alive",
        ("server.etcd.keep_alives:_KeepAliveCall.received",),
        _make_keep_alives,
        _take_keep_alives,
        (RpcError, ValueError),
        is_joined=True,
        blows_up=False,
    ),
    Target(
        "gateway-stream",
        (
            "server.etcd.gateway_calls:json_objects",
            "server.etcd.gateway_calls:_require_completable",
            "server.etcd.gateway_calls:_whole_values",
        ),
        _make_objects,
        _take_objects,
        (StatusError,),
        is_proto=False,
        blows_up=False,
    ),
)
