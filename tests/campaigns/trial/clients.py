"""The clients that a trial adds to those of ``paxos-rsm chaos``: they lock, watch, fill the store and test access."""

import asyncio
from collections import Counter
from contextlib import contextmanager, suppress
from functools import partial
from random import Random

from paxos_rsm import errors
from paxos_rsm.client import AsyncClient, Compare, Op
from paxos_rsm.testing.bank.accounts import VAULT, Account, Posting
from tests.campaigns.trial.checks import UNRECORDED, Exercise, FencedWrite, SeenChange, WatchRecord
from tests.campaigns.trial.users import endpoints_of

TIMEOUT_S = 120.0
LOCK, FENCED, BALLAST = (UNRECORDED + name for name in ("lock", "fenced", "ballast/"))
TTL_S = 2
"""Shorter than most faults, so that holders lose their locks."""
BALLAST_BYTES = 32 << 10
FREED_KEYS = 5
"""Ballast keys that are deleted from a full store. The history fills their space within seconds."""
KEPT_REVISIONS_MIN = 20
"""Revisions that a compaction must keep to count as a halving."""
TRANSIENT = (errors.Unavailable, errors.DeadlineExceeded, errors.UnknownOutcome)


def patient_client(endpoints, **_):
    """Returns a client whose calls outlast a fault. With few unknown outcomes, the final replay needs no search."""
    return AsyncClient(list(endpoints), timeout_s=TIMEOUT_S, session_timeout_s=TIMEOUT_S)


class TrialClients:
    def __init__(self, cluster, seed):
        self.counts, self.errors = Counter(), Counter()
        self.writes, self.beliefs, self.watches, self.allowed = [], [], [], []
        """The input of ``checks.py``."""
        self.lost_locks = 0
        self._cluster, self._random = cluster, Random(seed)
        self._holds = {}
        self._is_stopping = False
        self._workers, self._watchers = [], []

    def start(self, tasks):
        """Starts the clients in a TaskGroup. Each uses one server, or ``any`` server."""

        async def repeat(step, user, server):
            async with self._client(user, server) as kv:
                while not self._is_stopping:
                    with self._tolerating(errors.ResourceExhausted, errors.LeaseLost, errors.LeaseNotFound):
                        await step(kv)
                    await asyncio.sleep(0.3)

        steps = [(self._fill, "worker", "any"), (self._die_in_queue, "worker", "any")]
        for server in (*self._cluster.names, "any"):
            self._watchers.append(tasks.create_task(self._watch(server)))
            steps.append((partial(self._hold, server), "worker", server))
            steps.append((partial(self._exceed_rights, server), "auditor", server))
        self._workers = [tasks.create_task(repeat(*step)) for step in steps]

    async def finish(self):
        """Deletes the unrecorded keys, and lets the watches catch up. All other writers must have ended."""
        self._is_stopping = True
        async with asyncio.timeout(2 * TIMEOUT_S):
            await asyncio.wait(self._workers)
        async with self._client("worker", "any") as kv:
            last = (await kv.delete(prefix=UNRECORDED)).revision
        with suppress(TimeoutError):  # the check names the watch that is behind
            async with asyncio.timeout(TIMEOUT_S):
                while any(each.compacted is None and each.reached < last for each in self.watches):
                    await asyncio.sleep(0.1)
        for task in self._watchers:
            task.cancel()

    def _client(self, user, server):
        endpoints = endpoints_of(self._cluster, user)
        return patient_client(endpoints.values() if server == "any" else [endpoints[server]])

    @contextmanager
    def _tolerating(self, *expected):
        try:
            yield
        except (*TRANSIENT, *expected) as error:
            self.errors[type(error).__name__] += 1

    async def _hold(self, holder, kv):
        """Writes under the lock without asking whether it is still held, and once more after its release."""
        async with kv.lock(LOCK, ttl_s=TTL_S, raise_if_lost=False) as hold:
            key, token = hold.key, hold.fencing_token
            self.counts[Exercise.HOLDS] += 1
            self._holds[holder] = token, hold
            self.beliefs.append([number for number, each in self._holds.values() if each.held])
            try:
                for _ in range(self._random.randint(1, 4)):
                    await self._write_fenced(kv, holder, key, token)
                    await asyncio.sleep(0.2)
            finally:
                self.lost_locks += not hold.held
                del self._holds[holder]
        await self._write_fenced(kv, holder, key, token)

    async def _write_fenced(self, kv, holder, key, token):
        ops = [Op.range(prefix=f"{LOCK}/"), Op.put(FENCED, str(token))]
        done = await kv.txn([Compare.create_revision(key, "==", token)], ops)
        if done.succeeded:
            queue = [each.create_revision for each in done.responses[0]]
            self.writes.append(FencedWrite(done.revision, holder, token, queue))
            self.counts[Exercise.CONTENDED] += len(queue) > 1
        else:
            self.counts[Exercise.STALE] += 1

    async def _die_in_queue(self, kv):
        """Leaves what a killed contender would leave: a key in the queue, whose lease must expire."""
        lease = await kv.grant(2 * TTL_S)
        await kv.put(f"{LOCK}/{lease.id:x}", "", lease=lease.id)
        self.counts[Exercise.DEAD] += 1
        await asyncio.sleep(10)

    async def _watch(self, server):
        start = 2  # an empty store is at revision 1
        async with self._client("auditor", server) as kv:
            while True:
                self.watches.append(record := WatchRecord(server, start))
                try:
                    async with kv.watch(start_revision=start) as watch:
                        async for event in watch:
                            value = event.value.decode().rstrip() if event.kind == "put" else None
                            record.changes.append(SeenChange(event.revision, event.key.decode(), value))
                            self.counts[Exercise.EVENTS] += 1
                except errors.Compacted as error:
                    start = record.compacted = error.compact_revision

    async def _fill(self, kv):
        """Fills the store with current data for a moment. Then frees some space, and waits for a few halvings."""
        with suppress(errors.ResourceExhausted):
            while not self._is_stopping:
                await kv.put(f"{BALLAST}{self._random.getrandbits(64):x}", b" " * BALLAST_BYTES)
            return
        self.counts[Exercise.FULL] += 1
        await asyncio.sleep(self._random.uniform(1, 4))
        ballast = await kv.range(prefix=BALLAST, keys_only=True, limit=FREED_KEYS)
        await kv.txn([], [Op.delete(each.key) for each in ballast])
        await kv.put(FENCED, "")  # discards the deleted ballast, and with it the whole history
        oldest, changes = await _oldest_revision(kv), 0
        while changes < 2 and not self._is_stopping:
            await asyncio.sleep(1)
            revision = (await kv.get(FENCED)).revision
            if (now := await _oldest_revision(kv)) > oldest:
                oldest, changes = now, changes + 1
                self.counts[Exercise.HALVED] += revision - oldest >= KEPT_REVISIONS_MIN

    async def _exceed_rights(self, server, auditor):
        """Makes calls that the roles forbid. The worker logs in each time."""
        vault = auditor.object(Account, VAULT)
        async with self._client("worker", server) as worker:
            calls = {
                "a put by the auditor": lambda: auditor.put(FENCED, ""),
                "a command by the auditor": lambda: vault.call(Account.post, Posting(VAULT, "", 0)),
                "a range by the worker": lambda: worker.range(prefix="bank/", limit=1),
                "a query by the worker": lambda: worker.object(Account, VAULT).call(Account.balance),
            }
            for name, call in calls.items():
                try:
                    await call()
                except errors.PermissionDenied:
                    self.counts[Exercise.DENIED] += 1
                else:
                    self.allowed.append(f"{name} at {server}")
                await asyncio.sleep(2)


async def _oldest_revision(kv):
    """Returns the revision of the latest compaction, or 1."""
    try:
        async with kv.watch(prefix=UNRECORDED, start_revision=1) as watch:
            await anext(watch)
    except errors.Compacted as error:
        return error.compact_revision
    return 1
