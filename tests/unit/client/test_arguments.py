"""No argument is ignored silently: it has the meaning that the caller intended, or is refused before anything is sent.

``ROWS`` has a row for each parameter of each public method. A method or parameter without one fails the tests.
"""

import asyncio
import inspect
import math
import select
import socket
from contextlib import suppress
from datetime import timedelta
from decimal import Decimal
from itertools import islice
from types import SimpleNamespace
from typing import NamedTuple
from unittest.mock import patch

import pytest

from examples.inventory import Inventory
from paxos_rsm import (
    AsyncClient,
    Client,
    Compare,
    DeadlineExceeded,
    Events,
    InvalidArgument,
    Leased,
    Op,
    Replicated,
    TxnBuilder,
    command,
    query,
)
from paxos_rsm.client.blocking import Watch
from paxos_rsm.client.remote_object import EventWatch
from tests.stage import settle, simulated
from tests.unit.client.threads import run


class Shop(Replicated):
    sold: Events[str] = Events()

    @command
    def add(self, items: list[str]) -> None: ...

    @command
    def reserve(self, items: list[str]) -> Leased[int]: ...

    @query
    def has(self, items: list[str]) -> bool: ...


async def work(*_): ...


class Row(NamedTuple):
    """A valid value of a parameter, and the values that must be refused."""

    valid: object
    refused: tuple


def row(valid, *refused):
    return Row(valid, refused)


NOT_GRANTED = SimpleNamespace(id=0)
NO_TEXT = (1, True, ["k"], iter("k"), bytearray(b"k"), "\ud800")
NO_NUMBER = (True, 1.5, math.nan, "1", [1], 2**64)
NO_TIME = (True, math.nan, "1", timedelta(seconds=1), Decimal(1))
CONDITION, PUT = Compare.exists("k"), Op.put("k")
SHOP = AsyncClient("127.0.0.1:1").object(Shop)
CALL = Op.call(SHOP, Shop.add, [])

TEXT = row("k", None, *NO_TEXT)
OPTIONAL_TEXT = row(None, *NO_TEXT)
FLAG = row(False, "false", b"0")
NUMBER = row(0, -1, *NO_NUMBER)
COMPARED = row(1, None, *NO_NUMBER)
COUNT = row(1, 0, -1, None, *NO_NUMBER)
LEASE = row(7, NOT_GRANTED, -1, "", (), *NO_NUMBER)
WAIT = row(1, *NO_TIME)
MEMBER = row("n1", b"n1", -1, True, 1.0, ["n1"], 2**64)
BYTES = row(b"x", "x", None, bytearray(b"x"))
OPS = row([PUT], PUT, iter([PUT]), (op for op in [PUT]), None, "", [[PUT]], [CONDITION], [None])
CONDITIONS = (CONDITION, iter([CONDITION]), map(Compare.exists, "k"), "", [[CONDITION]], [PUT], [True], True)
NO_METHOD = ("add", None, Inventory.take)
LOCKS = ("lock", "semaphore", "read_write_lock")
WAITING = (
    *("Barrier.wait", "Group.wait", "LiveView.wait", "Election.campaign"),
    *("Lock.acquire", "Lock.try_acquire", "Semaphore.acquire", "Semaphore.try_acquire"),
    *("ReadWriteLock.read", "ReadWriteLock.write"),
)
ITEMS = ("bolt", iter(["bolt"]), None, [1])

ROWS = {
    # By name, for all methods.
    **dict.fromkeys(("key", "value", "new", "name"), TEXT),
    **dict.fromkeys(("end", "prefix"), OPTIONAL_TEXT),
    **dict.fromkeys(("all", "prev_kv", "ignore_value", "ignore_lease", "serializable", "descending"), FLAG),
    **dict.fromkeys(("keys_only", "count_only", "progress", "keys", "learner", "wait"), FLAG),
    **dict.fromkeys(("revision", "min_mod_revision", "max_mod_revision"), NUMBER),
    **dict.fromkeys(("min_create_revision", "max_create_revision"), NUMBER),
    **dict.fromkeys(("start_revision", "id"), row(0, None, *NUMBER.refused)),
    **dict.fromkeys(("events_max", "ttl_s"), COUNT),
    "page": row(1, 0, -1, None, True, 1.5, "1"),
    **dict.fromkeys(("command", "request"), BYTES),
    "expected": row("k", *NO_TEXT),
    "limit": row(0, -2, *NO_NUMBER),
    "sort_by": row(None, "name", ["key"], True),
    "leave_out": row((), None, "progress", b"put", ["put", "all"], 1),
    "lease": LEASE,
    "timeout_s": row(1, 0, -1, *NO_TIME),
    "wait_s": row(0, -1, 61, math.inf, None, *NO_TIME),
    "compares": row([CONDITION], None, *CONDITIONS),
    "success": OPS,
    "failure": row([], [CALL], *OPS.refused),
    "ops": row(PUT, [PUT], iter([PUT]), CONDITION, None),
    "relation": row("==", "=", ">=", None, ["=="]),
    "member": row("n1", None, *MEMBER.refused),
    "to": MEMBER,
    "peer_url": row("http://127.0.0.1:1", "", None, ["http://127.0.0.1:1"]),
    "cls": row(Shop, "Shop", None, SHOP),
    "events": row(Shop.sold, "stock", None, Shop.has),
    "after": row(None, -1, True, 1.5, "1"),
    "method": row(Shop.has, Shop.add, *NO_METHOD),
    "arguments": row(["bolt"], *ITEMS),
    "named": row({}, {"timeout_s": 1}, {"items": ["bolt"]}),
    "replicated": row(SHOP, Shop, "shop", None),
    **dict.fromkeys(("raise_if_lost", "repeat", "objects"), FLAG),
    "parties": COUNT,
    "amount": row(-1, None, True, 1.5, "1"),
    "token": row(None, 0, -1, *NO_NUMBER),
    "owner": OPTIONAL_TEXT,
    "max_hold_s": row(1, 0, -1, *NO_TIME),
    "grace_s": row(1, -1, None, *NO_TIME),
    "expression": row("30 2 * * *", "", "30 2 * *", "0 0 30 2 *", None, 5),
    "tz": row("Europe/Berlin", "", "Berlin", None, 1),
    "max_delay_s": row(1, -1, None, *NO_TIME),
    "interval_s": row(1, 0, -1, None, math.inf, *NO_TIME),
    "partitions": row([1], "ab", b"ab", 3, None, [], [1, 1]),
    "work": row(work, None, "work"),
    "change": row(lambda old: "new", None, "new"),
    "type": row(bytes, "int", 3),
    "callback": row(print, None, "print", lambda: None, lambda change: (yield)),
    "Group.wait known": row({}, 5, ["w1"], {"w1": ""}),
    "LiveView.wait known": row(None, 5, {}),
    # Exceptions, by method.
    **{f"Client.{each} lease": row(None, 7, "lease") for each in (*LOCKS, "election")},
    **{f"{each} timeout_s": WAIT for each in (*(f"Client.{lock}" for lock in LOCKS), *WAITING)},
    "Client.put ttl_s": row(None, 0, -1, *NO_NUMBER),
    "Client.semaphore limit": COUNT,
    "Client.group member": row("w1", "", 1, ["w1"]),
    "Client.view prefix": TEXT,
    **dict.fromkeys(("Client.range key", "Client.scan key"), row("k", *NO_TEXT)),
    "Client.watch key": row("k", "", *NO_TEXT),
    "Client.namespace prefix": row("k", "", *TEXT.refused),
    "Client.compact revision": row(1, None, *NUMBER.refused),
    "Client.object name": row("shop", None, b"shop", 1, "a\0"),
    "Client.object timeout_s": WAIT,
    **dict.fromkeys(
        ("Watch.next timeout_s", "Watch.next_batch timeout_s", "EventWatch.next timeout_s"), WAIT
    ),
    **dict.fromkeys(("Compare.create_revision revision", "Compare.mod_revision revision"), COMPARED),
    "Compare.version version": COMPARED,
    "Compare.up_to end": TEXT,
    "Op.txn success": row([PUT], [CALL], *OPS.refused),
    "TxnBuilder.when compares": row(CONDITION, [CONDITION], iter([CONDITION]), PUT, True, None),
    **dict.fromkeys(
        ("Op.call method", "Object.call method", "Object.encoded method"), row(Shop.add, *NO_METHOD)
    ),
    "Object.lease method": row(Shop.reserve, Shop.add, *NO_METHOD),
}

OWNERS = {
    "Client": lambda kv: kv,
    "Compare": lambda kv: CONDITION,
    "Op": lambda kv: PUT,
    "TxnBuilder": lambda kv: kv.txn(),
    "Watch": lambda kv: kv.watch("k"),
    "Scan": lambda kv: kv.scan(),
    "Lease": lambda kv: kv.lease(5),
    "Barrier": lambda kv: kv.barrier("b", 2),
    "Object": lambda kv: kv.object(Shop),
    "EventWatch": lambda kv: kv.object(Shop).watch(Shop.sold),
}
RECIPES = {
    "Lock": lambda kv, name: kv.lock(name),
    "Semaphore": lambda kv, name: kv.semaphore(name, 2),
    "ReadWriteLock": lambda kv, name: kv.read_write_lock(name),
    "Election": lambda kv, name: kv.election(name),
    "Group": lambda kv, name: kv.group(name, "w1"),
    "LiveView": lambda kv, name: kv.view(name),
}
"""Objects that need a server before some of their methods can be called."""
FIRST_STEPS = {
    **dict.fromkeys(("Lock.release", "Semaphore.release"), lambda lock: lock.acquire()),
    **dict.fromkeys(("Election.resign", "Election.proclaim"), lambda election: election.campaign("me")),
    "Group.wait": lambda group: group.join(),
}
LEFT_OUT = {"Lease.when_lost", "Lease.when_renewed", "Lease.abandon", "LiveView.get"}
LEFT_OUT |= {f"{owner}.guard" for owner in ("Lease", "Lock", "Semaphore", "Election")}
"""Methods that take code, are for internal use, or come from ``Mapping``."""


def methods(owner, target):
    """Yields the name of each public method that has parameters, and their rows."""
    for name in dir(type(target)):
        title, member = f"{owner}.{name}", getattr(type(target), name)
        if name.startswith("_") or not inspect.isfunction(member) or title in LEFT_OUT:
            continue
        rows = {}
        for each in inspect.signature(getattr(target, name)).parameters:
            if each == "refused":  # it has no valid value
                continue
            rows[each] = ROWS.get(f"{title} {each}", ROWS.get(each))
            assert rows[each], f"{title} has a new parameter {each}: add a row"
        if rows:
            yield name, rows


def call(target, name, rows, /, **changed):
    """Calls the method ``name`` with the valid value of each row, except for the ``changed`` arguments."""
    method = getattr(target, name)
    arguments = {parameter: each.valid for parameter, each in rows.items()} | changed
    if arguments.get("work") is work and isinstance(target, Client):
        arguments["work"] = lambda *_: None
    ordered, named = [], {}
    for parameter in inspect.signature(method).parameters.values():
        if parameter.kind is parameter.VAR_KEYWORD:
            named |= arguments[parameter.name]
        elif parameter.kind is parameter.KEYWORD_ONLY:
            named[parameter.name] = arguments[parameter.name]
        elif parameter.name != "refused":
            ordered.append(arguments[parameter.name])
    result = method(*ordered, **named)
    return result.commit() if isinstance(result, TxnBuilder) else result


def changes(rows):
    """Yields each refused argument. A prefix replaces the key, because a call cannot have both."""
    for parameter, each in rows.items():
        for value in each.refused:
            yield {parameter: value} | ({"key": None} if parameter == "prefix" and "key" in rows else {})


async def awaited(result):
    """Returns the result of a blocking or an async call."""
    return await result if inspect.isawaitable(result) else result


@pytest.mark.slow
@simulated
@pytest.mark.parametrize("owner", OWNERS)
async def test_each_parameter_refuses_what_it_cannot_mean(owner):
    """A listener in the simulated network records connections, and a refused call must cause none."""
    connections, accepted = [], []
    async with await asyncio.start_server(
        lambda _, writer: connections.append(writer.close()), "127.0.0.1", 1
    ):
        for name, rows in methods(owner, OWNERS[owner](AsyncClient("127.0.0.1:1"))):
            async with AsyncClient("127.0.0.1:1") as kv:
                for changed in changes(rows):
                    with suppress(InvalidArgument):
                        await awaited(call(OWNERS[owner](kv), name, rows, **changed))
                        accepted.append((name, changed))
                await settle()
                assert not connections, f"{name} has sent a request"
                # The valid call shows that the others were refused for the changed argument.
                valid = asyncio.create_task(awaited(call(OWNERS[owner](kv), name, rows)))
                await settle()
                assert connections or valid.exception() is None, name
                valid.cancel()
                await asyncio.gather(valid, return_exceptions=True)
            await settle()
            connections.clear()
    assert accepted == []


@pytest.fixture
def silent():
    """The endpoint of a socket to which no client may connect."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield f"127.0.0.1:{listener.getsockname()[1]}"
        assert not select.select([listener], [], [], 0)[0], "a request was sent"


def make_unstarted(make, kv):
    """Returns ``make(kv)``, but keeps a blocking watch from contacting a server."""
    with patch.object(Watch, "start"), patch.object(EventWatch, "start"):
        return make(kv)


@pytest.mark.slow
def test_the_blocking_client_refuses_each_invalid_argument(silent):
    accepted = []
    with Client(silent) as kv:
        for owner, make in OWNERS.items():
            for name, rows in methods(owner, make_unstarted(make, kv)):
                for changed in changes(rows):
                    with suppress(InvalidArgument):
                        call(make_unstarted(make, kv), name, rows, **changed)
                        accepted.append((owner, name, changed))
    assert accepted == []


async def accepted_by_recipe(owner, kv, server):
    """Returns the wrong calls that were accepted. A refused call must change nothing, so the valid one still works."""
    accepted = []
    for name, rows in methods(owner, await awaited(RECIPES[owner](kv, "unused"))):
        made = await awaited(RECIPES[owner](kv, name))
        await awaited(FIRST_STEPS.get(f"{owner}.{name}", id)(made))
        frames = len(server.frames)
        timeout = {"timeout_s": 0 if name == "wait" else None} if "timeout_s" in rows else {}
        for changed in changes(rows):
            with suppress(InvalidArgument):
                with suppress(DeadlineExceeded):
                    await awaited(call(made, name, rows, **timeout | changed))
                accepted.append((name, changed))
        await awaited(kv.get("k"))
        assert len(server.frames) == frames, f"{name} has sent a command"
        with suppress(DeadlineExceeded):
            await awaited(call(made, name, rows, **timeout))
    return accepted


@simulated
@pytest.mark.parametrize("owner", RECIPES)
async def test_each_parameter_of_a_recipe_refuses_what_it_cannot_mean(owner, kv, server):
    assert await accepted_by_recipe(owner, kv, server) == []


@pytest.mark.slow
@pytest.mark.parametrize("owner", RECIPES)
async def test_the_blocking_recipes_refuse_each_invalid_argument(owner, server):
    def program(kv):
        assert asyncio.run(accepted_by_recipe(owner, kv, server)) == []

    await run(server, program)


def test_arguments_that_contradict_each_other_are_refused(silent):
    with Client(silent) as kv:
        for contradiction in (
            *(lambda each=each: each("a", prefix="a") for each in (kv.range, kv.scan, kv.delete, kv.watch)),
            *(lambda each=each: each(end="b") for each in (kv.range, kv.scan, kv.delete, kv.watch)),
            *(lambda each=each: each("k", "v", ignore_value=True) for each in (kv.put, Op.put)),
            *(lambda each=each: each("k", lease=7, ignore_lease=True) for each in (kv.put, Op.put)),
            lambda: kv.compare_and_swap("k", "a", "b", lease=7, ignore_lease=True),
            lambda: kv.compare_and_swap("k", None, "b", ignore_lease=True),
            lambda: kv.txn(success=[PUT]),
            lambda: kv.txn(failure=[PUT]),
        ):
            with pytest.raises(InvalidArgument):
                contradiction()


# ---- forgotten words -------------------------------------------------------------------------------------


async def test_a_lease_that_was_never_granted_is_refused_by_both_clients(silent):
    with Client(silent) as blocking:
        async with AsyncClient(silent) as kv:
            for lease in (kv.lease(5), blocking.lease(5)):
                for client in (kv, blocking):
                    with pytest.raises(InvalidArgument, match="never granted"):
                        await awaited(client.put("k", lease=lease))


async def test_mixing_blocking_and_async_syntax_raises_type_error(silent):
    with Client(silent) as blocking:
        async with AsyncClient(silent) as kv:
            for make in OWNERS.values():
                with pytest.raises(TypeError), make(kv):
                    pass
                with pytest.raises(TypeError):
                    iter(make(kv))
                with pytest.raises(TypeError):
                    async with make_unstarted(make, blocking):
                        pass
                for client in (kv, blocking):
                    with pytest.raises(TypeError):
                        await make_unstarted(make, client)


def test_a_transaction_without_commit_is_reported(silent):
    with Client(silent) as kv:
        with pytest.raises(TypeError, match="commit"):
            bool(kv.txn().when(CONDITION))
        for step in ("then", "otherwise"):
            with pytest.warns(RuntimeWarning, match="commit"):
                getattr(kv.txn().when(CONDITION), step)(PUT)


@pytest.mark.parametrize("part", [CONDITION, PUT], ids=["condition", "operation"])
def test_boolean_operators_refuse_the_parts_of_a_transaction(part):
    for joined in (lambda: part and part, lambda: part or part, lambda: not part):
        with pytest.raises(TypeError, match="as a list"):
            joined()


async def test_a_delete_of_two_keys_is_refused(silent):
    with Client(silent) as blocking:
        async with AsyncClient(silent) as kv:
            for delete in (kv.delete, blocking.delete, Op.delete):
                with pytest.raises(TypeError, match="end="):
                    await awaited(delete("ann", "zoe"))


# ---- arguments with a meaning ----------------------------------------------------------------------------


@simulated
async def test_none_and_etcds_empty_values_mean_no_restriction(kv):
    await kv.put("a", "1", lease=None)
    await kv.txn((), {"b": Op.put("b", "2", lease=None)}.values())
    assert (await kv.get("a", revision=None, serializable=None, timeout_s=math.inf)).value == b"1"
    for limit in (None, 0, -1):
        assert [each.key for each in await kv.range(prefix=None, limit=limit)] == [b"a", b"b"]
    assert await kv.delete("a", end="") == 1

    # A watch accepts an iterator of filters, and an infinite or negative timeout.
    async with kv.watch("b", leave_out=iter(["put"])) as watch:
        await kv.put("b", "3")
        await kv.delete("b")
        assert (await watch.next(math.inf)).kind == "delete"
        with pytest.raises(DeadlineExceeded):
            await watch.next(-1)


@simulated
async def test_an_empty_key_does_not_widen_a_deletion_or_void_a_condition(kv):
    await kv.put("a")
    for client in (kv, kv.namespace("a")):
        for end in (None, "", "z", b"\0"):
            with pytest.raises(InvalidArgument, match=r"key is not provided|all=True"):
                await client.delete("", end=end)
        with pytest.raises(InvalidArgument, match="key is not provided"):
            await client.txn([Compare.missing("").for_prefix()], [Op.delete(all=True)])
    assert await kv.get("a")


@simulated
async def test_a_swap_keeps_changes_or_drops_the_lease(kv):
    async with kv.lease(5) as first, kv.lease(5) as second:
        assert not await kv.compare_and_swap("k", "0", "1", ignore_lease=True)
        for expected, new, options, lease in (
            (None, "1", {"lease": first}, first.id),
            ("1", "2", {"ignore_lease": True}, first.id),
            ("2", "3", {"lease": second}, second.id),
            ("3", "4", {"lease": 0}, 0),
            ("4", "5", {}, 0),
        ):
            assert await kv.compare_and_swap("k", expected, new, **options)
            assert (await kv.get("k")).lease == lease


@simulated
@pytest.mark.parametrize("value", ["claimed", ""])
async def test_a_swap_of_an_expiring_key_needs_a_choice(kv, value):
    app = kv.namespace("app/")
    await app.put("k", value, ttl_s=60)
    before = await app.get("k")
    with pytest.raises(InvalidArgument, match="ignore_lease=True"):
        await app.compare_and_swap("k", value, "running")

    # A swap that would not write needs no choice.
    assert not await app.compare_and_swap("k", "other", "running")
    assert not await app.compare_and_swap("k", None, "running")
    assert not await app.compare_and_swap("missing", value, "running")
    assert (await app.get("k")).revision == before.revision


@simulated
async def test_a_lease_that_has_ended_gets_no_key(kv):
    async with kv.lease(5) as revoked, kv.lease(5, raise_if_lost=False) as lost:
        await revoked.revoke()
        await kv.revoke(lost)
        await lost.lost.wait()
        for lease in (revoked, lost):
            with pytest.raises(InvalidArgument, match="lease not found"):
                await kv.put("k", lease=lease)
    assert not await kv.get("k")


@simulated
async def test_a_builder_adds_up_its_steps_and_can_be_repeated(kv):
    builder = kv.txn().then(Op.put("a")).when(Compare.missing("c")).then(Op.put("b"))
    assert await builder.commit()
    assert await builder.commit()
    await kv.put("c")
    assert not await builder.commit()
    assert [each.version for each in await kv.range()] == [2, 2, 1]  # versions of a, b and c


@simulated
async def test_the_timeout_of_txn_applies_to_its_builder():
    loop = asyncio.get_running_loop()
    async with AsyncClient("127.0.0.1:1", timeout_s=60) as kv:
        began = loop.time()
        with pytest.raises(ConnectionError):
            await kv.txn(timeout_s=1).then(PUT).commit()
        assert loop.time() - began < 2


@simulated
async def test_a_transaction_does_not_see_later_changes_of_its_lists(kv):
    ops = [PUT]
    sent = asyncio.create_task(kv.txn([], ops))
    await asyncio.sleep(0)
    ops.clear()
    assert len((await sent).responses) == 1


async def test_a_scan_continues_after_a_loop_that_was_left(kv, server):
    await kv.txn([], [Op.put(key) for key in "abc"])
    scan = kv.scan()
    assert [(await anext(aiter(scan))).key for _ in "abc"] == [b"a", b"b", b"c"]

    def in_batches():
        with Client(server.endpoint, timeout_s=30) as blocking:
            scan = blocking.scan()
            return [[each.key for each in islice(scan, 2)] for _ in range(3)]

    assert await asyncio.to_thread(in_batches) == [[b"a", b"b"], [b"c"], []]
