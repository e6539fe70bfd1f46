"""``run_partitions``: a plan spreads the partitions over the processes, and a lock protects each partition.

All keys of a process share one lease::

    NAME/members/LEASE              the partitions that the process was given
    NAME/members/plan               the partitions of each member; the oldest member writes it
    NAME/partitions/7/LEASE         the lock of partition 7

Each member takes the locks that the plan gives it, and hands over the others. Only the locks exclude, so a member that
follows an outdated plan does no harm. A new plan starts from the previous one, so that few partitions move. Members
remember the plan, because its key ends with the lease of its writer.
"""

import asyncio
import json
import math
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from numbers import Integral
from typing import Any, TypeAlias

from paxos_rsm.client.coordination.json_values import JsonCodec
from paxos_rsm.client.coordination.runner import Runner, WorkEnding, outlast
from paxos_rsm.client.leases import AsyncLease
from paxos_rsm.client.txn import Compare, Op
from paxos_rsm.errors import Compacted, InvalidArgument, LeaseLost
from paxos_rsm.util.clean_up import is_cancelled
from paxos_rsm.util.locking.admission import MEMBER
from paxos_rsm.util.locking.lease_ids import NO_LEASE
from paxos_rsm.util.locking.places import is_place, place_key, shown

AGAIN_S = 1.0
"""Seconds after which ``work`` is called again if it has returned while its process owns the partition."""

Plan: TypeAlias = dict[str, list[str]]
"""The names of the partitions of each member."""


def by_name(partitions: Iterable[object]) -> dict[str, object]:
    """Checks the partitions, and returns them by the names that they have in keys."""
    if isinstance(partitions, str | bytes) or not isinstance(partitions, Iterable):
        raise InvalidArgument(f"partitions={partitions!r} is no collection; give a list, or range(12)")
    named: dict[str, object] = {}
    for partition in partitions:
        match partition:
            case Integral():
                name = str(int(partition))
            case str():
                name = "".join(partition)  # the value, also of an enum
            case bytes():
                name = partition.decode(errors="backslashreplace")
            case _:
                raise InvalidArgument(f"a partition is an int, a str or bytes, not {partition!r}")
        if name in named:
            raise InvalidArgument(f"the partition {partition!r} is given twice")
        named[name] = partition
    if not named:
        raise InvalidArgument("no partitions were given")
    return named


def _parsed(kind: object, value: bytes) -> Any:
    """Returns None for a value of another kind, because any client may overwrite a key."""
    with suppress(ValueError):
        return JsonCodec(kind).decode(value)


def spread(offers: Mapping[str, Sequence[str]], previous: Plan) -> Plan:
    """Gives each partition to one of the members that offer to run it, with few changes to the ``previous`` plan.

    If all offers are equal, the counts differ by at most one, and no balanced plan has fewer changes.
    """
    offered = {member: set(names) for member, names in offers.items()}
    # 1. Members keep what they have. A partition that is listed twice stays with the first.
    plan: Plan = {member: [] for member in offers}
    owned: set[str] = set()
    for member, kept in plan.items():
        for name in previous.get(member, ()):
            if name in offered[member] and name not in owned:
                kept.append(name)
                owned.add(name)

    def count(member: str) -> int:
        return len(plan[member])

    # 2. Each partition without an owner goes to the member with the fewest.
    for name in dict.fromkeys(name for names in offers.values() for name in names if name not in owned):
        plan[min((member for member in plan if name in offered[member]), key=count)].append(name)

    # 3. Partitions move from the member with the most to that with the fewest, the latest gained first.
    def move_one() -> bool:
        members = sorted(plan, key=count)
        for giver in reversed(members):
            for taker in members:
                if count(giver) - count(taker) < 2:
                    break
                for name in reversed(plan[giver]):
                    if name in offered[taker]:
                        plan[giver].remove(name)
                        plan[taker].append(name)
                        return True
        return False

    while move_one():
        pass
    return plan


async def share(partitions: Mapping[str, object], runner: Runner) -> None:
    """Takes part with one lease after another. After a loss it joins again when all its ``work`` has returned."""

    async def take_part() -> bool:
        async with runner.client.lease(runner.ttl_s) as lease:
            await PartitionMember(runner, partitions, lease).run()
        return False

    await runner.retry(take_part)


class PartitionMember:
    """The part that a process takes for as long as one lease lives."""

    def __init__(self, runner: Runner, partitions: Mapping[str, object], lease: AsyncLease) -> None:
        self._runner = runner
        self._client = runner.client
        self._partitions = partitions
        self._lease = lease
        self._members = runner.name + b"/members"
        self._key = place_key(self._members, lease.id)
        self._plan_key = self._members + b"/plan"
        self._id = f"{lease.id:x}"
        self._offer = json.dumps(list(partitions)).encode() + MEMBER
        self._plan: Plan = {}
        self._wanted: set[str] = set()
        self._tasks: dict[str, asyncio.Task[None]] = {}
        """For each partition that it owns, waits for or hands over."""

    async def run(self) -> None:
        try:
            await self._lease.guard(self._follow_plans())
        except InvalidArgument as error:
            if NO_LEASE in str(error):
                raise LeaseLost(f"lease {self._id} is lost: it was revoked or has expired") from None
            raise
        finally:
            self._own(())
            if self._tasks and self._lease.alive:  # the others need not wait for its slowest work
                self._client._core.clean_up.keep(self._client.txn([], [Op.delete(self._key)]))
            await outlast(list(self._tasks.values()))

    # ---- the plan ----------------------------------------------------------------------------------------

    async def _follow_plans(self) -> None:
        await self._client.txn([], [Op.put(self._key, self._offer, lease=self._lease)])
        while True:
            start = await self._read_plan() + 1
            watch = self._client.watch(prefix=self._members + b"/", start_revision=start, timeout_s=math.inf)
            with suppress(Compacted):
                async with watch:
                    await watch.next()

    async def _read_plan(self) -> int:
        """Follows the plan. The oldest member also updates it. Returns the revision of the read."""
        found = await self._client.range(prefix=self._members + b"/", timeout_s=math.inf)
        members = [each for each in found if is_place(self._members, each.key, each.lease)]
        members.sort(key=lambda each: each.create_revision)
        if all((each.key, each.value) != (self._key, self._offer) for each in members):
            raise LeaseLost(f"the key {shown(self._key)} has expired, or was deleted or overwritten")
        written = next((_parsed(Plan, each.value) for each in found if each.key == self._plan_key), None)
        self._plan = written or self._plan
        if members[0].key == self._key:
            offers = {f"{each.lease:x}": each.value.removesuffix(MEMBER) for each in members}
            self._plan = spread({key: _parsed(list[str], offers[key]) or [] for key in offers}, self._plan)
            if self._plan != written:
                write = Op.put(self._plan_key, json.dumps(self._plan), lease=self._lease)
                await self._client.txn([Compare.exists(self._key)], [write], timeout_s=math.inf)
        self._own(name for name in self._plan.get(self._id, ()) if name in self._partitions)
        return found.revision

    # ---- its partitions ----------------------------------------------------------------------------------

    def _own(self, names: Iterable[str]) -> None:
        before, self._wanted = self._wanted, set(names)
        for name in sorted(before - self._wanted):
            if name in self._tasks:
                self._tasks[name].cancel()
        for name in sorted(self._wanted - self._tasks.keys()):
            self._start(name)

    def _start(self, name: str) -> None:
        def ended(task: "asyncio.Task[None]") -> None:
            del self._tasks[name]
            if not task.cancelled():
                self._runner.stop(task.exception())
            elif name in self._wanted and self._lease.alive:  # a later plan has given it back
                self._start(name)

        self._tasks[name] = asyncio.create_task(self._runner.retry(lambda: self._serve(name)))
        self._tasks[name].add_done_callback(ended)

    async def _serve(self, name: str) -> bool:
        runner = self._runner
        async with runner.lock(b"%s/partitions/%s" % (runner.name, name.encode()), self._lease) as lock:
            while await runner.work(lock, self._partitions[name]) is WorkEnding.RETURNED:
                if is_cancelled():
                    break
                await asyncio.sleep(AGAIN_S)
        return False
