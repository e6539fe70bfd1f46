"""A replica without a cluster, and servers and clients over real gRPC on free ports.

Sessions, state machine and pending frames are the real ones. There is no protocol: each turn of the event loop
decides one slot. `hold` stops the log like a lost majority.
"""

import asyncio
import time
from contextlib import asynccontextmanager
from types import SimpleNamespace

import grpc
import pytest

from paxos_rsm._proto import session_pb2 as pb
from paxos_rsm.codec.frames import commands_frame, decode_frame, timeouts_frame
from paxos_rsm.codec.kv import KvCodec, encode_command
from paxos_rsm.codec.services import message_types
from paxos_rsm.config import ServerConfig, Tuning
from paxos_rsm.errors import SessionExpired, Unavailable
from paxos_rsm.ground.histogram import WAIT_SECONDS, Histogram
from paxos_rsm.machines.kv.access_commands import (
    AddRole,
    AddUser,
    Authenticate,
    GrantPermission,
    GrantRole,
    SwitchAccessControl,
)
from paxos_rsm.machines.kv.machine import KeyValueMachine
from paxos_rsm.machines.kv.types import Put, Range
from paxos_rsm.machines.sessions import SessionMachine
from paxos_rsm.paxos.configuration_changes import changed
from paxos_rsm.paxos.core import Ticks
from paxos_rsm.paxos.membership import Configuration
from paxos_rsm.paxos.quorum import QuorumSizes
from paxos_rsm.paxos.types import Ballot
from paxos_rsm.replica.api import ReplicaStatus
from paxos_rsm.replica.entry_times import EntryTimes
from paxos_rsm.replica.local_sessions import LocalSessions
from paxos_rsm.replica.own_sessions import OwnSessions
from paxos_rsm.replica.replica_settings import ReplicaSettings
from paxos_rsm.server.busiest import Busiest
from paxos_rsm.server.etcd.response_headers import Headers
from paxos_rsm.server.etcd.screening import Screen
from paxos_rsm.server.etcd.service_calls import EtcdCalls
from paxos_rsm.server.identity import SERVER, Identities
from paxos_rsm.server.listening import client_account
from paxos_rsm.server.queries import Queries
from paxos_rsm.server.rpc import StatusError, status_of_error
from paxos_rsm.server.session_service import SessionService
from paxos_rsm.server.slow_requests import SlowRequests
from paxos_rsm.storage.writer import SYNC_SECONDS
from paxos_rsm.transport.handshake import LEVEL
from paxos_rsm.wire.codes import StatusCode
from paxos_rsm.wire.rpc_server import Server
from paxos_rsm.wire.server_call import ServerCalls
from tests.integration.raw import path_of, request_of

FRAME_BYTES_MAX = 64 * 1024
PENDING_BYTES_MAX = 256 * 1024
CLUSTER, MEMBER = 0xC1, 0x31
HASH_OF_PW = b"$2b$04$b7izeL59G3aBOvOBM3d2u.0hS6Y7Fv4pPRx.xyUtc5P3nup7BciJ6"


INCARNATION = 5
"""The data directory of n1."""


def config(**tuning):
    """Returns the settings of n1, with short time-outs if there is no leader."""
    values = {
        "request_bytes_max": FRAME_BYTES_MAX - 1024,
        "request_timeout_ms": 20_000,  # enough on a busy machine
        "election_timeout_ms": 34,
        "bcrypt_cost": 4,
        **tuning,
    }
    url = ("http://a:2379",)
    return ServerConfig(
        "n1", advertise_client_urls=url, joined_ids=(CLUSTER, MEMBER), tuning=Tuning(**values)
    )


def formed(*members):
    """Returns the configuration of a cluster with these members."""
    voters = sum(not each.learner for each in members)
    return Configuration(CLUSTER, members, QuorumSizes.majority(voters))


class FakeReplica:
    """Implements ReplicaLoop."""

    def __init__(self, machine=None, *, frame_bytes_max=FRAME_BYTES_MAX, leader=True):
        self._loop = asyncio.get_running_loop()
        self.kv = machine if machine is not None else KeyValueMachine(KvCodec())
        self.machine = SessionMachine(self.kv, decode_frame)
        limits = ReplicaSettings(frame_bytes_max=frame_bytes_max, pending_bytes_max=PENDING_BYTES_MAX)
        self.local = LocalSessions(limits, Ticks(), self._loop.time, self.ask_turn)
        self.has_leader = leader
        self.holding = False
        self.leader_age_ms = 0
        self.farthest_ms = 0
        self.election_timeout_ms = 500
        self.configuration = None
        self.role = "leader"
        self.leader = 1
        self.leader_changes = 0
        self.refuse_with = None
        self.read_error = None
        self.submitted = []
        self.closed_sessions = []
        self.reads_asked = 0
        self._reads = []
        self._watchers = []
        self._applied_watchers = []
        self._install_watchers = []
        self.changes = []
        self.snapshot_error = None
        self.change_error = None
        self.change_hangs = False
        self.handed_over = []
        self.heir = None
        self.divergent = frozenset()
        self.disk_full = False
        self.file_watch = SimpleNamespace(repairs=0)
        self.level = LEVEL
        """The protocol level that all members support."""
        self.reports = {}
        """What the peers report, by member id."""
        self.traffic = {}
        self.network = SimpleNamespace(
            least_level=lambda: self.level,
            least_level_seen=lambda: self.level,
            has_seen_below=lambda level: self.level < level,
            members_below=lambda level: ["n2"] if self.level < level else [],
            set_report=lambda report: None,
            traffic=lambda: self.traffic,
            reports=self._ask_for_reports,
        )
        self.replica = self  # the synchronous part, of which services see little
        self.node = SimpleNamespace(is_held_up=False)
        self.writer = SimpleNamespace(syncs=Histogram(SYNC_SECONDS), syncing_s=0.0)
        self.times = EntryTimes()
        self.queries = 0
        self.has_caught_up = True
        self.read_waits = Histogram(WAIT_SECONDS)
        self.remaining_ms = {}
        """The remaining time by timer. Others have all of it."""
        self.knows_timers = True
        """Whether the leader answers questions about timers."""
        self.not_restarted = set()
        """Timers that the leader cannot restart."""
        self.timers_asked = []
        self._frames = []
        self._turn_due = False
        self._nonce = 0

    async def _ask_for_reports(self, request, timeout_s):
        self.report_request = request
        return self.reports

    # ---- what tests do to it ----

    def set_leader(self, has_leader):
        self.has_leader = has_leader
        for watcher in self._watchers:
            watcher(has_leader)
        self.ask_turn()

    def hold(self):
        self.holding = True

    def release(self):
        self.holding = False
        self.ask_turn()

    def expire(self, session):
        """Removes a session as if it had expired."""
        local = next(each for each in list(self.local._by_number.values()) if each.session == session)
        del self.machine._sessions[session]
        self.local.fail(local, SessionExpired(f"session {session} has expired"))

    def run_out(self, *timeouts):
        """Proposes that timers have expired."""
        self._frames.append(timeouts_frame(timeouts))
        self.ask_turn()

    def turn(self, *commands):
        """Executes commands in one turn and without the log. Returns the new revision of the store."""
        for command in commands:
            self.kv.execute(command)
        self.notify()
        return int(self.kv.revision)

    def put(self, key, value=b""):
        return self.turn(Put(key, value))

    def notify(self):
        """Tells watchers that the test has changed the state."""
        for applied in self._applied_watchers:
            applied()

    def installing(self, begins):
        """Tells watchers that another state begins or ends to replace this one."""
        for installing in self._install_watchers:
            installing(begins)

    def ask_turn(self):
        if not self._turn_due:
            self._turn_due = True
            self._loop.call_soon(self._turn)

    def _turn(self):
        self._turn_due = False
        if self.holding or not self.has_leader:
            return
        frames, self.local.outgoing, self._frames = self._frames + self.local.outgoing, [], []
        if frames:
            for outcome in self.machine.apply_slot(self.machine.applied_slot + 1, frames):
                self.local.applied(outcome)
            self.notify()
        reads, self._reads = self._reads, []
        for read in reads:
            if read.done():
                continue
            if self.read_error is not None:
                read.set_exception(self.read_error)
            else:
                read.set_result(self.machine.applied_slot)
        if self.local.outgoing:
            self.ask_turn()

    # ---- ReplicaLoop ----

    def owner_of(self, session):
        return self.machine.owner_of(session)

    def end_sessions_of(self, user):
        ending = self.machine.sessions_of(user)
        for session in ending:
            self.local.expire(session.session, session.last_seq)
        self.ask_turn()
        return bool(ending)

    def attach(self, sink, session=0, timeout_ms=0, caller=None):
        if session == 0:
            self._nonce += 1
            self.ask_turn()
            return self._recorded(self.local.register(sink, self._nonce, timeout_ms, caller))
        handle = self._recorded(self.local.resume(sink, session))

        def known(granted):
            info = self.machine.session(session)
            if handle.closed or granted.cancelled():
                return
            if info is None:
                self.local.fail(handle, SessionExpired(f"session {session} has expired"))
            else:
                sink.opened(session, info.last_seq + 1)

        self.read().add_done_callback(known)
        return handle

    def _recorded(self, handle):
        submit, close = handle.submit, handle.close

        def submitted(frame, first_seq, count):
            if self.refuse_with is not None:
                raise self.refuse_with
            submit(frame, first_seq, count)
            self.submitted.append((handle.session, first_seq, count))

        def closed():
            self.closed_sessions.append(handle.session)
            close()

        handle.submit, handle.close = submitted, closed
        return handle

    def read(self):
        self.reads_asked += 1
        future = self._loop.create_future()
        self._reads.append(future)
        self.ask_turn()
        return future

    def before_turn(self, prepare):
        self._loop.call_soon(prepare)

    def after_turn(self, callback):
        if self._turn_due:
            self._loop.call_soon(callback)
        else:
            callback()

    def when_readable(self, done):
        self.read().add_done_callback(lambda read: done(None if read.exception() else read.result()))

    def require_state(self):
        """The state is always there."""

    def encode_results(self, results):
        return self.machine.encode_results(results)

    @property
    def ballot(self):
        return self.status().ballot

    @property
    def applied_slot(self):
        return self.machine.applied_slot

    def status(self):
        applied = self.applied_slot
        return ReplicaStatus(
            role=self.role,
            leader=self.leader if self.has_leader else 0,
            ballot=Ballot(7, 1),
            promised=Ballot(7, 1),
            decided_slot=applied,
            applied_slot=applied,
            compacted_slot=0,
            snapshot_slot=0,
            leader_age_ms=self.leader_age_ms,
            log_bytes=12_345,
            sessions=self.machine.session_count,
            configuration=self.configuration,
            reachable=frozenset({1, 2}),
            divergent=self.divergent,
            disk_full=self.disk_full,
        )

    def ask_timers(self, timers, told, *, restarts=False):
        self.timers_asked.append((tuple(timers), restarts))

        def answer(applied):
            if applied is None or not self.knows_timers:
                told(None)
            else:
                told(
                    [
                        -1 if restarts and timer in self.not_restarted else self._left(timer)
                        for timer in timers
                    ]
                )

        self.when_readable(answer)

    @property
    def can_ask_timers(self):
        return self.knows_timers

    def day_ms(self):
        return time.time_ns() // 1_000_000

    def propose_time(self):
        """Does nothing: the machine gets no time."""

    def timer_remaining_ms(self, timer):
        return self._left(timer)

    def _left(self, timer):
        lease = self.kv.lease(timer)
        return self.remaining_ms.get(timer, lease.ttl_s * 1000 + 50 if lease else 0)

    def watch_applied(self, applied):
        self._applied_watchers.append(applied)

    async def change(self, change):
        self.changes.append(change)
        if self.change_hangs:
            await asyncio.Event().wait()
        if self.change_error is not None:
            raise self.change_error
        if self.configuration is None:
            raise Unavailable("there is no configuration yet")
        self.configuration = changed(self.configuration, change, len(self.changes))
        return self.configuration

    async def hand_over(self, to=None):
        self.handed_over.append(to)
        return self.heir if to is None else to if to == self.heir else None

    async def take_snapshot(self):
        if self.snapshot_error is not None:
            raise self.snapshot_error
        return self.machine.applied_slot, 1_000

    def watch_install(self, installing):
        self._install_watchers.append(installing)

    def watch_leader(self, changed):
        self._watchers.append(changed)
        changed(self.has_leader)


def guard(machine, *users, permission=None):
    """Enables access control. The token of root and of each user is the name, and the password is ``pw``.

    A ``permission`` is given to a role of each user with the same name.
    """
    root = SERVER._replace(user="root")
    commands = [AddRole("root"), *(AddUser(user, HASH_OF_PW) for user in ("root", *users))]
    for user in users if permission is not None else ():
        commands += [AddRole(user), GrantPermission(user, permission), GrantRole(user, user)]
    for command in (*commands, GrantRole("root", "root"), SwitchAccessControl(True)):
        machine.execute(command, root)
    for user in ("root", *users):
        machine.execute(Authenticate(user, user, machine.access.revision), root)


def make_sessions(replica, settings, identities=None):
    """Returns the service of sessions. None of its requests counts as slow."""
    queries = Queries(replica, replica.kv, identities or Identities(None))
    busiest = Busiest(queries.identities.client_of, has_store=True)
    return SessionService(queries, settings, INCARNATION, SlowRequests(replica, 0, has_store=True), busiest)


def etcd_calls(replica, **tuning):
    """Returns the common parts of etcd's services, on a replica that runs the key-value store."""
    machine, settings = replica.kv, config(**tuning).tuning
    headers = Headers(replica, CLUSTER, MEMBER, lambda: machine.revision)
    queries = Queries(replica, machine, Identities(None))
    return EtcdCalls(queries, OwnSessions(replica, settings), headers, settings)


def screen():
    """Returns the checks of an expensive request, at a server without access control."""
    return Screen(
        etcd_calls(FakeReplica(), request_bytes_max=100_000), None, "/etcdserverpb.KV/Txn", FakeCall()
    )


def screen_of(stage):
    """Returns the checks of an expensive request."""
    return Screen(stage.etcd.calls, None, "/etcdserverpb.KV/Txn", FakeCall())


class FakeCall:
    """A call without a connection, whose client reads everything at once."""

    has_unsent = is_over = is_complete = False
    on_cancelled = backlog = None
    ready_at = 0.0
    connection = SimpleNamespace(unsent_bytes=0)

    def __init__(self, remaining_s=None, metadata=()):
        self.response = asyncio.get_running_loop().create_future()
        """Gets the answer to a unary call, or a StatusError."""
        self._remaining_s = remaining_s
        self._metadata = tuple(metadata)

    def time_remaining(self):
        return self._remaining_s

    def invocation_metadata(self):
        return self._metadata

    def peer(self):
        return "ipv4:127.0.0.1:1"

    def certificate(self):
        return None

    def answer(self, response):
        self.response.set_result(response)

    def has_room(self, _size_bytes, _go_on):
        return True

    def answer_in_parts(self, parts):
        self.parts = parts
        self.answer(b"".join(parts))

    def fail(self, code, details):
        self.response.set_exception(StatusError(code, details))


@asynccontextmanager
async def serving(methods, account=None):
    """Starts a gRPC server with these methods on a free port, and opens a channel to it."""
    server = Server(
        ServerCalls(methods, account=account or client_account(config().tuning), status_of=status_of_error)
    )
    port = server.add_port("127.0.0.1:0")
    await server.start()
    # Without probes, the client's window stays small, so that little data fills it.
    options = [("grpc.max_receive_message_length", -1), ("grpc.http2.bdp_probe", 0)]
    channel = grpc.aio.insecure_channel(f"127.0.0.1:{port}", options=options)
    try:
        yield server, channel
    finally:
        await channel.close()
        await server.stop(None)


async def call(channel, path, request=b"", token=""):
    """Calls ``service/Method``, under our name or etcd's. ``request`` may be bytes that do not parse."""
    _, response_type = message_types(path.rpartition(".")[2])
    rpc = channel.unary_unary(f"/{path}", response_deserializer=response_type.FromString)
    data = request if isinstance(request, bytes) else request.SerializeToString()
    return await rpc(data, metadata=[("token", token)] if token else None, wait_for_ready=True)


async def ask(channel, line, token=""):
    """Calls a method of etcd's API. The line has its name and the request, such as ``KV/Range key: 'k'``."""
    return await call(channel, path_of(line.partition(" ")[0])[1:], request_of(line), token)


async def refused(calling):
    """Returns the status of a call that must fail."""
    with pytest.raises(grpc.aio.AioRpcError) as raised:
        await calling
    return StatusCode(raised.value.code().value[0]), raised.value.details() or ""


async def ended(stream):
    """Reads the rest of a stream and returns its status."""
    try:
        while await stream.read() is not grpc.aio.EOF:
            pass
    except grpc.aio.AioRpcError:
        pass
    return StatusCode((await stream.code()).value[0]), await stream.details()


class SessionClient:
    """The client's end of one session stream, message by message."""

    def __init__(self, channel, token=""):
        self.call = channel.stream_stream(
            "/paxos_rsm.v1.Session/Stream",
            request_serializer=bytes_of,
            response_deserializer=pb.ServerMessage.FromString,
        )(metadata=[("token", token)] if token else None)
        self.session = 0

    async def send(self, message):
        await self.call.write(message)

    async def receive(self):
        """Returns the next message. Fails if the stream has ended."""
        message = await self.call.read()
        if message is grpc.aio.EOF:
            raise EOFError(f"{await self.call.code()}: {await self.call.details()}")
        return message

    async def ask(self, **message):
        """Sends a message and returns the next one."""
        await self.send(pb.ClientMessage(**message))
        return await self.receive()

    async def ended(self):
        return await ended(self.call)

    async def open(self, session=0, cluster_id=0, incarnation=0):
        opening = pb.Open(session=session, cluster_id=cluster_id, incarnation=incarnation)
        message = await self.ask(open=opening)
        assert message.HasField("opened"), message
        self.session = message.opened.session
        return message.opened

    async def submit(self, first_seq, commands, *, received_below=0, session=None):
        number = self.session if session is None else session
        frame = commands_frame(number, first_seq, received_below, commands)
        await self.send(pb.ClientMessage(submit=pb.Submit(frame=frame)))

    async def results(self, count, first_seq=None):
        """Returns ``count`` consecutive results, from one or more messages."""
        results = []
        while len(results) < count:
            message = await self.receive()
            assert message.HasField("results"), message
            expected = message.results.first_seq if first_seq is None else first_seq
            assert message.results.first_seq == expected
            first_seq = expected + len(message.results.results)
            results += message.results.results
        assert len(results) == count
        return results

    async def read(self, read_id, *requests, serializable=False):
        read = pb.Read(id=read_id, serializable=serializable, requests=requests)
        message = await self.ask(read=read)
        assert message.HasField("read_results"), message
        return message.read_results


def bytes_of(message):
    return message if isinstance(message, bytes) else message.SerializeToString()


def put(key, value):
    """Returns an encoded put."""
    return encode_command(Put(key, value))


def get(key):
    """Returns an encoded get, for a query."""
    return encode_command(Range(key))


@asynccontextmanager
async def other_work():
    """Does other work during the block. Yields an object that counts its ``turns`` of the event loop."""
    work = SimpleNamespace(turns=0)

    async def run():
        while True:
            work.turns += 1
            await asyncio.sleep(0)

    running = asyncio.create_task(run())
    yield work
    running.cancel()


async def until(condition):
    """Polls until a condition holds."""
    while not condition():  # noqa: ASYNC110 (there is no event to wait for)
        await asyncio.sleep(0.002)
