"""The clients of a chaos run.

One client is bound to each server, to test the answers of every server. Two more use any server that works. All written
values are unique.

**Epochs** keep the history checkable. An operation with an unknown outcome may take effect at any later time, and each
may double the work of the checker. So the clients use new keys after every :data:`EPOCH_S`.

A failed call is recorded as ``fail`` only if the client library guarantees that it had no effect. Every other error is
``unknown``, and its process (in the sense of the history) executes no further operations.
"""

import asyncio
import itertools
import random
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, TypeAlias

from paxos_rsm.checker.history import Operation, Status
from paxos_rsm.checker.replayed_store import created_revision
from paxos_rsm.client import AsyncClient, Compare, Op
from paxos_rsm.client.types import GetResult
from paxos_rsm.errors import (
    ClientError,
    CommandFailed,
    DeadlineExceeded,
    InvalidArgument,
    ResourceExhausted,
    Unavailable,
)
from paxos_rsm.testing.chaos.attribution import OpenWrite, Revisions, kv_members
from paxos_rsm.testing.chaos.recorder import READS, RunRecorder

if TYPE_CHECKING:
    from paxos_rsm.testing.bank.customers import Customers

EPOCH_S = 15.0
KEYS = 30
"""Number of keys for single-key operations in an epoch."""
TXN_KEYS = 6
DEADLINE_S = 4.0
PROBE_DEADLINE_S = 3.0
LAST_ANSWERS_S = DEADLINE_S + 5
"""Seconds that stopped clients wait for answers."""
IN_FLIGHT_MAX = 24
"""Maximum number of operations in flight for each client and kind of work. Beyond that, operations are skipped."""
BURST = 3
"""Operations that a client starts together. They share frames and log entries, which two cores can handle."""
NOT_EXECUTED = (InvalidArgument, Unavailable, ResourceExhausted, DeadlineExceeded, CommandFailed)
"""Errors of the client library which guarantee that nothing was executed."""

Work: TypeAlias = Callable[["_Caller"], Awaitable[None]]
Request: TypeAlias = dict[str, str]
"""An operation of a transaction, in the format of a history."""


@dataclass(frozen=True, slots=True)
class Rates:
    """Operations per second of all clients together."""

    keys: float = 240.0
    transactions: float = 40.0
    counter: float = 10.0
    once: float = 20.0
    probes: float = 100.0


def status_of_failure(error: BaseException) -> Status:
    return "fail" if isinstance(error, NOT_EXECUTED) else "unknown"


class ChaosLoad:
    """All clients, between ``start`` and ``finish``. Belongs to one event loop."""

    def __init__(
        self,
        endpoints: Mapping[str, str],
        recorder: RunRecorder,
        *,
        seed: int = 0,
        rates: Rates | None = None,
        client_type: Callable[..., Any] | None = None,
        bank: "Customers | None" = None,
    ) -> None:
        """``endpoints`` has the address of each server by name. ``client_type`` replaces AsyncClient.

        The ``bank`` gets as many orders as there are other transactions.
        """
        self._bank = bank
        self.recorder = recorder
        self.rates = rates or Rates()
        self.once_acknowledged: dict[str, int] = {}
        """The revision of each key with a single write."""
        self.revisions = Revisions()
        self.seen: dict[str, str | None] = {}
        """Probable value of each key of this epoch, so that some swaps succeed."""
        self._endpoints = dict(endpoints)
        self._client_type = client_type or AsyncClient
        self._rng = random.Random(seed)
        self._values = itertools.count(1)
        self._processes = itertools.count(1)
        self._numbers = itertools.count()
        self._idle: list[int] = []  # process numbers that are free for reuse
        self._stopping = False
        self._last_answers_s = LAST_ANSWERS_S
        self._running: asyncio.Task[None] | None = None
        self._callers: dict[str, list[_Caller]] = {}
        self.failure: BaseException | None = None
        """The first unexpected exception of a client."""
        self._epoch = -1

    def start(self) -> None:
        self._running = asyncio.create_task(self.run())

    def stop(self) -> None:
        """Tells the clients to make no further calls and to end after their last answers."""
        self._stopping = True

    async def finish(self, last_answers_s: float = LAST_ANSWERS_S) -> None:
        """Stops the clients and waits until they have ended. Raises any unexpected exception of a client."""
        self._last_answers_s = last_answers_s
        self.stop()
        if self._running is not None:
            await self._running
        if self.failure is not None:
            raise self.failure

    async def close(self) -> None:
        """Ends the clients at once, without waiting for answers."""
        if self._running is not None:
            self._running.cancel()
            await asyncio.gather(self._running, return_exceptions=True)

    async def run(self, process: str = "") -> None:
        """Runs a set of clients until they are stopped. A process that was killed calls it again with its name."""
        for killed in self._callers.get(process, ()):
            for process_number in list(killed.calls):
                self._failed(killed, process_number, "unknown")
        bound = [self._caller(name, [endpoint]) for name, endpoint in self._endpoints.items()]
        free = [self._caller(name, list(self._endpoints.values())) for name in ("any1", "any2")]
        probers = [self._caller(name, [url], PROBE_DEADLINE_S) for name, url in self._endpoints.items()]
        everyone = [*bound, *free]
        callers = self._callers[process] = [*everyone, *probers]
        rates, work = self.rates, []
        for index, caller in enumerate(everyone):
            phase = index / len(everyone)
            work.append(self._pace(caller, _Caller.one_key, rates.keys / len(everyone), BURST, phase))
            work.append(self._pace(caller, _Caller.once, rates.once / len(everyone), 1, phase))
            if (bank := self._bank) is not None:
                order = partial(_Caller.order, bank=bank)
                work.append(self._pace(caller, order, rates.transactions / len(everyone), bank.burst, phase))
        for index, caller in enumerate(free):
            work.append(self._pace(caller, _Caller.transaction, rates.transactions / 2, 2, index / 2))
            work.append(self._pace(caller, _Caller.count, rates.counter / 2, 1, index / 2))
        for index, caller in enumerate(probers):
            phase = index / len(probers)
            work.append(self._pace(caller, _Caller.probe, rates.probes / len(probers), 1, phase))
        try:
            await asyncio.gather(*work)
            if under_way := [task for caller in callers for task in caller.under_way]:
                await asyncio.wait(under_way, timeout=self._last_answers_s)
        finally:
            await asyncio.gather(*(caller.close() for caller in callers), return_exceptions=True)

    @property
    def epoch(self) -> int:
        """The number of the current epoch. When it changes, the probable values of the old keys are forgotten."""
        epoch = int(self.recorder.now_ms() / 1e3 / EPOCH_S)
        if epoch != self._epoch:
            self._epoch = epoch
            self.seen = {}
        return epoch

    def value(self) -> str:
        return f"v{next(self._values)}"

    async def do(
        self, caller: "_Caller", op: str, key: str, op_input: Any, ask: Callable[[], Awaitable[Any]]
    ) -> Any | None:
        """Makes a call, records it, and returns its output as for JSON, or None if it failed."""
        process = self._idle.pop() if self._idle else next(self._processes)
        call = Operation(process, op, key, op_input, call=self.recorder.now_ms())
        caller.calls[process] = call, self.revisions.highest
        try:
            output = call.output = await ask()
        except (ClientError, asyncio.CancelledError) as error:
            self.recorder.errors[type(error).__name__] += 1
            self._failed(caller, process, status_of_failure(error))
            if isinstance(error, ClientError):
                return None
            raise
        del caller.calls[process]
        self.recorder.operation(call)
        self.revisions.observe(output["revision"], is_write=created_revision(op, op_input, output))
        self._idle.append(process)
        return output

    def _failed(self, caller: "_Caller", process: int, status: Status) -> None:
        """Records a call without an answer. If it is a write that may still take effect, notes its keys."""
        call, highest = caller.calls.pop(process)
        call.status = status
        self.recorder.operation(call)
        if status == "fail":
            self._idle.append(process)
        elif call.op not in READS:
            keys = [each["key"] for each in call.input["success"]] if call.op == "txn" else [call.key]
            self.revisions.open_writes.append(OpenWrite(tuple(keys), highest))

    def _caller(self, name: str, endpoints: Sequence[str], deadline_s: float = DEADLINE_S) -> "_Caller":
        client = self._client_type(endpoints, timeout_s=deadline_s)
        rng = random.Random(self._rng.getrandbits(32))
        return _Caller(name, client, self, rng, next(self._numbers))

    async def _pace(self, caller: "_Caller", work: Work, per_s: float, burst: int, phase: float) -> None:
        """Starts ``burst`` operations at a time. ``phase`` delays the first ones by this fraction of the interval."""
        if per_s <= 0:
            return
        period_s = burst / per_s
        loop = asyncio.get_running_loop()
        under_way: set[asyncio.Task[None]] = set()
        due = loop.time() + phase * period_s
        while not self._stopping:
            await asyncio.sleep(max(0.0, due - loop.time()))
            # Operations that were missed while this loop was blocked are skipped, to avoid a burst.
            due = max(due + period_s, loop.time() - period_s)
            for _ in range(min(burst, IN_FLIGHT_MAX - len(under_way))):
                task = asyncio.create_task(self._guard(work, caller))
                for tasks in (under_way, caller.under_way):
                    tasks.add(task)
                    task.add_done_callback(tasks.discard)

    async def _guard(self, work: Work, caller: "_Caller") -> None:
        """Runs one operation, and keeps the first unexpected exception of any client."""
        try:
            await work(caller)
        except asyncio.CancelledError:
            pass
        except Exception as error:
            self.failure = self.failure or error


class _Caller:
    """One client, with a method for each kind of operation. They all record their calls through the ChaosLoad."""

    def __init__(
        self, name: str, client: AsyncClient, load: ChaosLoad, rng: random.Random, number: int
    ) -> None:
        self.name = name
        self.under_way: set[asyncio.Task[None]] = set()
        self.calls: dict[int, tuple[Operation, int]] = {}
        """Calls without an answer, by process of the history. Each has the highest revision in any answer before it."""
        self._client = client
        self._load = load
        self._rng = rng
        self._number = number
        self._once = itertools.count()

    async def close(self) -> None:
        for task in self.under_way:
            task.cancel()
        await asyncio.gather(*self.under_way, return_exceptions=True)
        await self._client.close()

    async def one_key(self) -> None:
        """Runs a random put, get, compare-and-swap or delete on a random key of the epoch."""
        key = f"k{self._load.epoch:04d}/{self._rng.randrange(KEYS):02d}"
        drawn = self._rng.random()
        if drawn < 0.40:
            await self.put(key)
        elif drawn < 0.70:
            await self.get(key)
        elif drawn < 0.92:
            await self.swap(key, self._load.seen.get(key), self._load.value())
        else:
            await self.delete(key)

    async def put(self, key: str) -> None:
        value = self._load.value()
        await self._put(key, value)
        self._load.seen[key] = value

    async def _put(self, key: str, value: str) -> None:
        async def call() -> Any:
            return {"revision": (await self._client.put(key, value)).revision}

        await self._load.do(self, "put", key, value, call)

    async def get(self, key: str) -> str | None:
        async def call() -> Any:
            found = await self._client.get(key)
            return {"revision": found.revision, "kv": kv_members(found)}

        output = await self._load.do(self, "get", key, None, call)
        if output is None:
            return None
        value = self._load.seen[key] = _value_in(output)
        return value

    async def swap(self, key: str, expected: str | None, new: str) -> None:
        """Executes a compare-and-swap as a transaction, whose answer has the revision."""
        output = await self._txn(key, expected, [_put(key, new)], [])
        if output is not None and output["succeeded"]:
            self._load.seen[key] = new

    async def _txn(
        self, key: str, expected: str | None, success: list[Request], failure: list[Request]
    ) -> Any | None:
        """Executes ``success`` if ``key`` has the value ``expected`` (None: is missing), otherwise ``failure``."""
        if expected is None:
            condition = Compare.missing(key)
            compare = _is_missing(key)
        else:
            condition = Compare.value(key, "==", expected)
            compare = {"key": key, "target": "value", "result": "=", "value": expected}

        async def call() -> Any:
            done = await self._client.txn([condition], [*map(_op, success)], [*map(_op, failure)])
            responses = [{"kv": kv_members(r)} if isinstance(r, GetResult) else {} for r in done.responses]
            return {"revision": done.revision, "succeeded": done.succeeded, "responses": responses}

        op_input = {"compare": [compare], "success": success, "failure": failure}
        return await self._load.do(self, "txn", key, op_input, call)

    async def delete(self, key: str) -> None:
        """Deletes a key in a transaction, whose answer has the revision."""

        async def call() -> Any:
            done = await self._client.txn([], [Op.delete(key)])
            return {"revision": done.revision, "deleted": done.responses[0]}

        await self._load.do(self, "delete", key, None, call)
        self._load.seen[key] = None

    async def count(self) -> None:
        """Increments the epoch's counter by compare-and-swap. A swap that runs twice would report a failure."""
        key = f"c{self._load.epoch:04d}"
        held = await self.get(key)
        number = int(held.partition(" ")[0]) if held else 0
        await self.swap(key, held, f"{number + 1} {self._load.value()}")

    async def probe(self) -> None:
        """Makes a small write. Many of them show how long writes are interrupted."""
        await self._put(f"probe/{self.name}/{self._load.epoch:04d}", self._load.value())

    async def once(self) -> None:
        """Writes a key that is never written again. At the end it must exist with version 1."""
        key, value = f"once/{self._number}/{next(self._once):06d}", self._load.value()

        async def call() -> Any:
            written = await self._client.put(key, value, prev_kv=True)
            self._load.once_acknowledged[key] = written.revision
            previous = None if written.prev is None else kv_members(written.prev)
            return {"revision": written.revision, "prev_kv": previous}

        await self._load.do(self, "put", key, value, call)

    async def transaction(self) -> None:
        prefix = f"m{self._load.epoch:04d}/"
        first, second = (f"{prefix}{number}" for number in self._rng.sample(range(TXN_KEYS), 2))
        if self._rng.random() < 0.4:
            await self.range(prefix)
        else:
            await self.write_or_read_both(first, second)

    async def order(self, bank: "Customers") -> None:
        """Sends an order to the bank, or reads a balance. The history gets what the order does with keys."""
        order = bank.draw(self._rng)
        if not order.key:
            is_read = self._rng.random() < 0.2
            with suppress(ClientError):
                await (bank.read(self._client, self._rng) if is_read else bank.send(self._client, order))
            return
        success = [_put(order.key, order.tag)]
        failure = [{"op": "delete", "key": order.key}] if order.is_for_lock else []

        async def call() -> Any:
            done: Any = await bank.send(self._client, order)
            responses = [{}] if done.succeeded else [{"deleted": count} for count in done.responses]
            return {"revision": done.revision, "succeeded": done.succeeded, "responses": responses}

        op_input = {"compare": [_is_missing(order.key)], "success": success, "failure": failure}
        await self._load.do(self, "txn", order.key, op_input, call)

    async def range(self, prefix: str) -> None:
        async def call() -> Any:
            found = await self._client.range(prefix=prefix)
            kvs = [{"key": kv.key.decode(), **(kv_members(kv) or {})} for kv in found]
            return {"revision": found.revision, "kvs": kvs, "count": found.count}

        op_input = {"range_end": prefix[:-1] + chr(ord(prefix[-1]) + 1)}
        await self._load.do(self, "range", prefix, op_input, call)

    async def write_or_read_both(self, first: str, second: str) -> None:
        """Writes both keys if the first has its probable value, otherwise reads both."""
        held = self._load.seen.get(first)
        values = {first: self._load.value(), second: self._load.value()}
        success = [_put(key, value) for key, value in values.items()]
        output = await self._txn(first, held, success, [{"op": "get", "key": key} for key in values])
        if output is not None:
            read = dict(zip(values, map(_value_in, output["responses"]), strict=True))
            self._load.seen |= values if output["succeeded"] else read


def _put(key: str, value: str) -> Request:
    return {"op": "put", "key": key, "input": value}


def _is_missing(key: str) -> dict[str, Any]:
    return {"key": key, "target": "create", "result": "=", "value": 0}


def _op(request: Request) -> Op:
    key = request["key"]
    return Op.put(key, request["input"]) if request["op"] == "put" else Op.get(key)


def _value_in(answer: Mapping[str, Any]) -> str | None:
    return (answer.get("kv") or {}).get("value")
