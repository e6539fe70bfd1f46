"""Clients write to a gRPC service and stream from it, through a gated rolling upgrade and a full stop."""

import asyncio
from contextlib import AsyncExitStack, aclosing, asynccontextmanager, suppress
from functools import partial

from paxos_rsm import AsyncClient
from paxos_rsm.grpcio import ServiceChannel
from paxos_rsm.net.builtin.channel import Channel
from paxos_rsm.net.builtin.codes import RpcError
from paxos_rsm.services.callers.channel import ServiceError
from paxos_rsm.services.messages.calls import IDEMPOTENCY_KEY
from tests.campaigns.programs.journal_operator import SERVICE_PORT, JournalOperator
from tests.campaigns.programs.journal_service import (
    DECLARED_RELEASES,
    FIRST,
    INCOMPATIBLE,
    PAGE_LINES,
    POST,
    READ,
    RELEASES,
    JournalModel,
    Line,
    Range,
    stubs,
)

CALL_S = 3
RETRY_S = 0.2
IDLE_SESSION_S = 1
"""Timeout of the session that stays open during the full stop. It is short, so its keepalives are frequent."""
REMIND_MS = (0, 0, 1, 300, 2000)
TRANSIENT = ("UNAVAILABLE", "DEADLINE_EXCEEDED", "UNKNOWN")
"""The status codes that faults explain."""


class CallFailed(Exception):
    """A call has ended with a transient status. It may have been executed."""


@asynccontextmanager
async def transient_errors():
    try:
        yield
    except (RpcError, ServiceError) as error:
        if (error.code if isinstance(error, RpcError) else error.code()).name not in TRANSIENT:
            raise AssertionError(f"a call fails only because of faults: {error}") from error
        await asyncio.sleep(RETRY_S)
        raise CallFailed from error


class SessionCalls:
    """Calls through a ServiceChannel, which fails over by itself."""

    needs_keys = False

    def __init__(self, client):
        self._client = client
        self._stub = stubs.JournalStub(ServiceChannel(self._client))

    async def post(self, note, metadata):
        async with transient_errors():
            return await self._stub.Post(note, metadata=metadata)

    async def read(self, request, on_line):
        async with transient_errors():
            async for line in self._stub.Read(request):
                on_line(line)

    async def aclose(self):
        await self._client.close()


class PlainCalls:
    """Calls the service port of a random member, as any gRPC client does."""

    needs_keys = True

    def __init__(self, operator):
        self._operator = operator
        self._channels = {}

    def _channel(self):
        endpoint = self._operator.world.random.choice(self._operator.members).endpoint(SERVICE_PORT)
        if endpoint not in self._channels:
            self._channels[endpoint] = Channel(endpoint)
        return self._channels[endpoint]

    async def post(self, note, metadata):
        async with transient_errors():
            request = note.SerializeToString()
            return Line.FromString(
                await self._channel().unary(POST, request, timeout_s=CALL_S, metadata=metadata)
            )

    async def read(self, request, on_line):
        async with transient_errors():
            call = await self._channel().stream(READ, timeout_s=3 * CALL_S)
            try:
                call.write_nowait(request.SerializeToString(), end=True)
                async with asyncio.timeout(4 * CALL_S):  # a lost connection may stay silent
                    while (response := await call.read()) is not None:
                        on_line(Line.FromString(response))
            except TimeoutError:
                raise CallFailed from None
            finally:
                call.cancel()

    async def aclose(self):
        for channel in self._channels.values():
            await channel.close()


class JournalUser:
    """What the clients of one kind have done. It survives a kill of their processes."""

    def __init__(self, operator, name, connect):
        self.operator, self.model, self.name = operator, operator.model, name
        self.connect = lambda: aclosing(connect())
        self.sent = 0
        self.keyed = []
        """The texts that were sent with a key, which is the text."""
        self.newest_version = 0
        """The highest version in a result."""
        self.watched = 0
        """Number of lines that the watch has delivered."""

    async def post(self, calls, text, remind_ms):
        """Sends a note with a key until it has a result."""
        while True:
            try:
                line = await calls.post(self.model.send(text, remind_ms), [(IDEMPOTENCY_KEY, text)])
            except CallFailed:
                continue
            return self.answered(text, line)

    def answered(self, text, line):
        self.model.answered(text, line)
        self.newest_version = max(self.newest_version, line.version)

    async def write(self):
        """Writes whenever the operator allows it."""
        operator = self.operator
        while True:
            operator.writers.discard(self.name)
            await operator.until(lambda: operator.may_write, "the writers may start")
            operator.writers.add(self.name)
            async with self.connect() as calls:
                while operator.may_write:
                    await self._write_once(calls)
                    await asyncio.sleep(operator.world.random.uniform(0, 0.4))

    async def _write_once(self, calls):
        draw = self.operator.world.random
        if self.keyed and draw.random() < 0.2:
            text = draw.choice(self.keyed)
            first = self.model.posted.get(text)
            await self.post(calls, text, 0)
            if first is not None and first.version < self.model.lines[-1].version:
                self.operator.reached(f"a retry across the upgrade to version {self.model.lines[-1].version}")
            return
        self.sent += 1
        text, remind_ms = f"{self.name}-{self.sent}", draw.choice(REMIND_MS)
        if calls.needs_keys or draw.random() < 0.5:
            self.keyed.append(text)
            await self.post(calls, text, remind_ms)
        else:
            with suppress(CallFailed):
                self.answered(text, await calls.post(self.model.send(text, remind_ms), []))

    async def watch(self, calls):
        def on_line(line):
            self.model.streamed(self.watched, line)
            self.watched += 1
            if self.model.lines[start].version == FIRST and line.version == INCOMPATIBLE:
                self.operator.reached("a watch through both upgrades")

        while True:
            start = self.watched
            with suppress(CallFailed):
                await calls.read(Range(start=start, follow=True), on_line)
                raise AssertionError("a watch never ends by itself")

    async def list_all(self, calls):
        acknowledged, lines = self.model.acknowledged, []
        try:
            await calls.read(Range(), lines.append)
        finally:
            for index, line in enumerate(lines):
                self.model.streamed(index, line)
        self.model.listed(len(lines), acknowledged)
        if len(lines) > PAGE_LINES:
            self.operator.reached("a list of several pages")
        if {each.service.awaits_own_version for each in self.operator.members if each.replica} == {True}:
            self.operator.reached("a list during the pause")

    async def keep_listing(self, calls):
        while True:
            await asyncio.sleep(self.operator.world.random.uniform(1, 6))
            with suppress(CallFailed):
                await self.list_all(calls)


async def read(users):
    """Watches and lists without reading the time, which the manual allows during a full stop."""
    async with AsyncExitStack() as stack:
        connected = [(user, await stack.enter_async_context(user.connect())) for user in users]
        await asyncio.gather(
            *(job(calls) for user, calls in connected for job in (user.watch, user.keep_listing))
        )


@asynccontextmanager
async def idle_client(user, endpoint, remind_ms):
    """Writes one note, and then stays connected."""
    async with aclosing(SessionCalls(AsyncClient([endpoint], session_timeout_s=IDLE_SESSION_S))) as calls:
        await user.post(calls, "last", remind_ms)
        yield


async def declared_journal(world, work_s):
    """The same with a declared state, which the last release migrates."""
    await journal(world, work_s, DECLARED_RELEASES)


def start_users(operator):
    world = operator.world
    users = [
        JournalUser(operator, "session", lambda: SessionCalls(operator.cluster.client())),
        JournalUser(operator, "plain", lambda: PlainCalls(operator)),
    ]
    processes = [world.process(user.write, name=user.name) for user in users]
    for process in (*processes, world.process(read, users, name="reader")):
        process.on_error = world.fail
    return users


async def journal(world, work_s, releases=RELEASES):
    """Half of the seeds heal the world before the full stop, because faults excuse many refusals."""
    model, draw = JournalModel(world.fail), world.random
    operator = JournalOperator(world, model, releases)
    users = start_users(operator)

    async def heal_later():
        await world.sleep(3 * work_s)
        await operator.heal()

    healing = asyncio.create_task(heal_later())
    async with operator.watching():
        await operator.until(lambda: model.acknowledged, "the service starts")
        await world.sleep(work_s / 4)
        await operator.upgrade_in_turn()
        await world.sleep(work_s / 4)
        if draw.random() < 0.5:
            await operator.heal()
        await operator.upgrade_with_full_stop(partial(idle_client, users[0]))
        await world.sleep(work_s / 4)
        healing.cancel()
        await operator.heal()
        await finish(operator, users)


async def finish(operator, users):
    """Checks that the service has resumed, and that all members and clients end with the model's journal."""
    model, members, version = operator.model, operator.members, operator.newest_version
    release = operator.newest_release
    while not operator.all_follow(release):
        await operator.until(
            lambda: operator.all_follow(release) or any(each.refusal for each in members),
            "all members resume",
        )
        operator.restart_stopped()
    await operator.until(lambda: all(each.newest_version == version for each in users), "writes resume")
    operator.may_write = False
    await operator.until(lambda: not operator.writers, "the writers finish")
    await operator.until(lambda: not model.due_ms, "every deadline fires")
    await operator.until(lambda: all(each.watched == len(model.lines) for each in users), "watches catch up")
    await operator.until(
        lambda: (
            all(len(each.service.lines) == len(model.lines) for each in members)
            and len({each.service.digest() for each in members}) == 1
        ),
        "the digests agree",
    )
    for version in sorted({each.version for each in model.lines if each.is_reminder}):
        operator.reached(f"a deadline under version {version}")
