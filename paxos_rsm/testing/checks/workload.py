"""The commands and queries of the clients in a simulation."""

from collections.abc import Callable, Sequence
from random import Random
from typing import Any, NamedTuple, Protocol

from paxos_rsm.machines.base import Caller, StateMachine, Timeout
from paxos_rsm.store.codec import KvCodec, decode_command, encode_command, encode_result
from paxos_rsm.store.key_ranges import ALL_FROM
from paxos_rsm.store.machine import types as t
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.store.machine.reserve import COMPACTOR_KEY
from paxos_rsm.testing.checks.access_reference import AccessReference
from paxos_rsm.testing.checks.kv_reference import EndedLease, KvReference
from paxos_rsm.testing.engine.failure import Broken

KEYS = 8
LEASES = 4
"""Number of lease ids, which all clients share."""


class ClientCall(NamedTuple):
    """An operation of the history. If its outcome is unknown, ``result`` and ``returned_at`` are None."""

    client: int
    is_read: bool
    request: bytes
    result: Any
    called_at: int
    returned_at: int | None
    session: int = 0
    """Session of a command. ``seq`` is its sequence number."""
    seq: int = 0


class Workload(Protocol):
    """A state machine with the commands and queries of its clients.

    The optional method ``timed_out(timeouts)`` is called once for every frame of timeouts, in the order of the log.
    The optional method ``started(replica)`` is called in the process of each server that has started.
    """

    def machine(self) -> StateMachine:
        """Returns a new machine for a server."""

    def command(self, rnd: Random, client: int, number: int) -> bytes:
        """Returns the ``number``-th command of a client. Must draw everything from ``rnd``."""

    def query(self, rnd: Random) -> bytes:
        """Returns a query. Must draw everything from ``rnd``."""

    def executed(self, command: bytes, result: Any) -> None:
        """Gets every command of the log once, with the result of ``apply_batch``. Raises Broken if that is wrong."""

    def queried(self, request: bytes, result: bytes) -> None:
        """A query was answered from the newest state. May raise Broken if the result is wrong."""


class KvWorkload:
    """Puts, deletes, transactions, ranges, compactions and leases on a few keys of the key-value store."""

    def __init__(self) -> None:
        self._revision = 1
        self._reference = KvReference()
        self.access = AccessReference(self._reference)
        self.has_users = False
        """Whether commands have users, who change permissions."""
        self.has_rules = False
        """Whether servers set rules, so that the store gets full and some transactions are too large."""
        self.grants = 0.0
        """Share of commands that grant an extra lease. No client renews or revokes it."""
        self._armed: dict[int, tuple[int, int, int]] = {}
        """By lease: its TTL, the number of its last arming, and when the first server executed that."""
        self.clock: Callable[[], int] = lambda: 0
        """Returns the time in units of the simulation."""
        self.units_per_s = 0.0
        """Units per second of the fastest clock of all servers."""
        self.ended: list[tuple[EndedLease, int]] = []
        """All ended leases, with the times at which the first server knew."""
        self._end_times: dict[tuple[int, int], tuple[int, int]] = {}
        """By lease and arming: the last time at which a renewal may have been sent, and when the lease ended."""

    @property
    def leases(self) -> int:
        return len(self._reference.leases)

    def has_timers(self, _machine: StateMachine) -> bool:
        """Whether anything has yet to expire, in the model or in the machine of a server."""
        return bool(self.leases)

    def judge_objects(self, history: Sequence[ClientCall]) -> list[ClientCall]:
        """Checks the calls of objects in a history. Returns the history of the store."""
        return list(history)

    def machine(self) -> StateMachine:
        return KeyValueMachine(KvCodec())

    def command(self, rnd: Random, client: int, number: int) -> bytes:
        """Draws a command. More than half of them are puts, and all values are unique."""
        key, value = self._key(rnd), b"%d/%d" % (client, number)
        draw = rnd.random()
        if self.grants and rnd.random() < self.grants:
            return encode_command(t.LeaseGrant(rnd.randint(1, 3), LEASES + rnd.randint(1, 1_000)))
        if self.has_rules and rnd.random() < 0.1:
            large = t.Txn(success=(t.Range(key), t.Range(key), t.Range(key), t.Put(key, value)))
            return encode_command(large if draw < 0.5 else t.Put(COMPACTOR_KEY, value))
        if draw < 0.55:
            lease = rnd.randint(1, LEASES) if draw < 0.15 else 0
            return encode_command(t.Put(key, value, lease, prev_kv=draw < 0.1))
        if draw < 0.65:
            return encode_command(self._lease_command(rnd, draw))
        if draw < 0.75:
            return encode_command(t.DeleteRange(key, ALL_FROM if draw < 0.66 else b"", prev_kv=True))
        if draw < 0.95:
            compare = t.KvCompare(key, t.CompareTarget.VERSION, operand=rnd.randint(0, 3))
            success = t.Put(key, value), t.Put(b"twin of " + key, value)
            return encode_command(t.Txn((compare,), success, (t.Range(key), t.Put(self._key(rnd), value))))
        if draw < 0.98:
            return encode_command(t.Range(key, ALL_FROM))
        return encode_command(t.Compact(max(1, self._revision - rnd.randint(0, 20))))

    def rules(self, rnd: Random, client: int, number: int) -> bytes:
        """Draws unique rules for the store. The quota holds some dozens of versions, and the reserve a few more."""
        quota_bytes = rnd.choice((5_000, 10_000, 20_000, 1_000_000)) + client
        kept, expired = rnd.randint(1, 40), max(0, self._revision - rnd.randint(0, 20))
        halving = t.HALVE if kept <= 30 else t.HALVE_ON_WRITE
        retention = rnd.choice(((0, 0), (kept if kept <= 25 else halving, 0), (0, expired)))
        return encode_command(t.SetRules(quota_bytes, 6_000 + number, rnd.choice((1, 3, 4, 128)), *retention))

    def _lease_command(self, rnd: Random, draw: float) -> t.LeaseGrant | t.LeaseKeepAlive | t.LeaseRevoke:
        lease = rnd.randint(1, LEASES)
        if draw < 0.6:
            return t.LeaseGrant(rnd.randint(1, 3), lease)
        return t.LeaseKeepAlive(lease) if draw < 0.64 else t.LeaseRevoke(lease)

    def query(self, rnd: Random) -> bytes:
        return encode_command(t.Range(self._key(rnd), ALL_FROM if rnd.random() < 0.2 else b""))

    def executed(self, command: bytes, result: Any, caller: Caller | None = None) -> None:
        self._revision = result.revision if hasattr(result, "revision") else self._revision
        self._compare(command, result, caller)
        self._track_leases()

    def timed_out(self, timeouts: Sequence[Timeout]) -> None:
        """Checks that no timeout is too early.

        The leader starts its timer when it has executed the arming, so never before the first server has executed it.
        Since then, the time of the lease must have passed on the fastest clock.
        """
        self._reference.time_out(timeouts)
        now = self.clock()
        for ended in self._reference.ended[len(self.ended) :]:
            ttl_s, armed, since = self._armed[ended.lease]
            self._end_times[ended.lease, armed] = now - int(ttl_s * self.units_per_s), now
            if now - since < ttl_s * self.units_per_s:
                what = f"lease {ended.lease} of {ttl_s} s, arming {armed} at {since}, expired at {now}"
                lasted_s = (now - since) / self.units_per_s
                raise Broken("lease", f"{what}: that is {lasted_s:.2f} s by the fastest clock")
        self._track_leases()

    def renewed(self, lease: int, armed: int, sent_at: int) -> None:
        """Checks an acknowledged renewal that bypassed the log: the lease must not have expired too early for it.

        A renewal gives the lease its whole TTL from the moment when it was sent, whichever server leads then.
        """
        latest, ended_at = self._end_times.get((lease, armed), (sent_at, 0))
        if sent_at > latest:
            renewal = f"a renewal of lease {lease}, arming {armed}, that was sent at {sent_at}"
            why = f"{renewal}, was acknowledged at {self.clock()}, but the lease has ended at {ended_at}"
            raise Broken("lease", why)
        ttl_s, latest_armed, since = self._armed[lease]
        if armed == latest_armed:
            self._armed[lease] = ttl_s, armed, max(since, sent_at)

    def _track_leases(self) -> None:
        """Records the present time for all leases that the model has ended or armed since the last call."""
        now = self.clock()
        for ended in self._reference.ended[len(self.ended) :]:
            # A client may have ended it, at any time before now.
            self._end_times.setdefault((ended.lease, self._armed[ended.lease][1]), (now, now))
        self.ended += [(ended, now) for ended in self._reference.ended[len(self.ended) :]]
        for lease, (ttl_s, armed) in self._reference.leases.items():
            if self._armed.get(lease, (0, 0, 0))[1] != armed:
                self._armed[lease] = ttl_s, armed, now

    def queried(self, request: bytes, result: bytes) -> None:
        self._compare(request, result)

    def _compare(self, request: bytes, result: Any, caller: Caller | None = None) -> Any:
        """Executes a request in the model, and checks its result. Returns the result, not encoded."""
        command = decode_command(request)
        if isinstance(command, t.KvError):
            return command
        modelled: Any = self.access.execute(caller, command)
        expected = encode_result(modelled) if type(result) is bytes else modelled
        if expected != result:
            raise Broken("11", f"{command} of {caller} was answered {result!r}; it should be {expected!r}")
        return modelled

    def _key(self, rnd: Random) -> bytes:
        return b"k%d" % rnd.randrange(KEYS)
