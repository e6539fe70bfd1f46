"""The bank (``testing/bank/``) in the simulator: encodes its orders, and checks every answer against a model."""

import logging
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from itertools import permutations
from random import Random
from typing import Any

import msgspec

from paxos_rsm.machines.base import CLOCK, Caller, StateMachine, Timeout
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.machine.object_folder import ObjectFolder
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from paxos_rsm.objects.machine.with_objects import StoreWithObjects
from paxos_rsm.objects.methods import Outcome
from paxos_rsm.store.codec import KvCodec, encode_command
from paxos_rsm.store.machine.types import (
    CompareTarget,
    DeleteRange,
    KvCompare,
    KvTxnResult,
    Put,
    Range,
    SetRules,
    Txn,
)
from paxos_rsm.testing.bank.accounts import (
    ACCOUNTS,
    FIRST,
    FOLDER,
    OUTSIDE,
    ROLLED_BACK,
    SMALL_BYTES,
    TRACED,
    VAULT,
    Account,
    Balance,
    Overdrawn,
    Posting,
    Receipt,
)
from paxos_rsm.testing.bank.features import Feature
from paxos_rsm.testing.bank.orders import LOCK, BankOrder, OrderSource
from paxos_rsm.testing.checks.costs import OrderCosts
from paxos_rsm.testing.checks.workload import LEASES, ClientCall, KvWorkload
from paxos_rsm.testing.engine.failure import Broken
from paxos_rsm.testing.engine.faults import rng_for

LARGE_NOTE_BYTES = 1_200
"""Size of the notes whose effects need parts."""
LARGE_INITIAL_BYTES = 2_000
"""Size of large initial values. It exceeds the smaller frames of a scenario."""
EPOCH = datetime.fromtimestamp(0, UTC)

POST, BALANCE, DEBT = (definition_of(Account).methods[name] for name in ("post", "balance", "debt"))
LEASE_CALLS = list(definition_of(Account).lease_commands.values())
"""The commands by which clients renew and end a lease."""

# Some postings fail on purpose.
logging.getLogger("paxos_rsm.objects.machine.calls").addHandler(logging.NullHandler())


def machine_of(release: Mapping[str, type[Account]]) -> StoreWithObjects:
    objects = {VAULT: ObjectMachine(release[VAULT]()), FOLDER: ObjectFolder(release[FOLDER]())}
    return StoreWithObjects(KvCodec(), objects)


# The first use of a class creates additional instances. They must not draw from the random numbers of a seed.
for _release in (FIRST, TRACED, ROLLED_BACK):
    machine_of(_release)


class BankWorkload(KvWorkload):
    """Mixes the commands of the store with the orders of the bank."""

    def __init__(self, seed: int, features: Collection[Feature]) -> None:
        super().__init__()
        OUTSIDE.random = rng_for(seed, "entropy")
        OUTSIDE.draw_seal = lambda: OUTSIDE.random.randbytes(SMALL_BYTES)  # all servers share this process
        OUTSIDE.vault_bytes = LARGE_INITIAL_BYTES if Feature.LARGE_INITIAL_VALUES in features else SMALL_BYTES
        self.release = FIRST
        """The classes of the servers that start from now on."""
        self.begin_costs()
        self._source = OrderSource(features, LARGE_NOTE_BYTES, 0.06)
        self._orders: dict[bytes, BankOrder] = {}
        self._states: defaultdict[str, Balance] = defaultdict(Balance)
        self._seals: defaultdict[bool, dict[int, int]] = defaultdict(dict)
        """For the vault (True) and the folder: the checksums of the initial values that calls have seen."""
        self._time_ms = 0
        self._last_lease: tuple[str, int] | None = None
        self._seen: dict[bytes, list[tuple[str, Balance, Balance]]] = {}
        """By command: the accounts that it has read or changed, with their states before and after."""
        self._stored: dict[bytes, tuple[bytes, Any]] = {}
        """By transaction: what it has executed in the store, with the result."""

    def begin_costs(self) -> OrderCosts:
        """Begins to count the costs of new orders."""
        self._costs = OrderCosts()
        OUTSIDE.on_run = self._costs.ran
        return self._costs

    @property
    def has_traced(self) -> bool:
        """Whether a call has used the attribute of the second release."""
        return any(len(seals) > 1 for seals in self._seals.values())

    def machine(self) -> StateMachine:
        return machine_of(self.release)

    def command(self, rnd: Random, client: int, number: int) -> bytes:
        """Draws an order, a command of the store, a change of the lock, or the renewal or end of a lease."""
        tag = f"{client}/{number}"
        if rnd.random() < 0.12:
            return super().command(rnd, client, number)
        if self._source.uses(rnd, Feature.LOCKS, 0.1):
            return encode_command(rnd.choice((Put(LOCK.encode(), tag.encode()), DeleteRange(LOCK.encode()))))
        if self._last_lease is not None and rnd.random() < 0.3:
            (account, lease), self._last_lease = self._last_lease, None
            return _request_for(account, rnd.choice(LEASE_CALLS).call((lease,), {}))
        order = self._source.draw(rnd, tag)
        command = self._encode(rnd, order)
        self._orders[command] = order
        self._costs.ordered(command, order)
        return command

    def _encode(self, rnd: Random, order: BankOrder) -> bytes:
        calls = [_request_for(each.account, POST.call((each,), {})) for each in order.postings]
        if not order.key:
            return calls[0]
        key, is_lock = order.key.encode(), order.is_for_lock
        # If the lease does not exist, the store refuses the transaction although its condition holds.
        lease = rnd.randint(1, LEASES) if is_lock and self._source.uses(rnd, Feature.LEASES, 0.3) else 0
        is_missing = KvCompare(key, CompareTarget.VERSION, operand=0)
        txn = Txn(
            (is_missing,), (Put(key, order.tag.encode(), lease),), (DeleteRange(key),) if is_lock else ()
        )
        return b"\0\0" + msgspec.msgpack.encode((encode_command(txn), calls))

    def rules(self, rnd: Random, client: int, number: int) -> bytes:
        """Draws unique rules with a quota that leaves space for a few more keys."""
        quota_bytes = self._reference.state_bytes() + rnd.randint(1, 3_000)
        return encode_command(SetRules(quota_bytes, 6_000 + number, client, rnd.choice((0, 5))))

    def query(self, rnd: Random) -> bytes:
        if rnd.random() < 0.3:
            return super().query(rnd)
        return _request_for(self._source.account(rnd), BALANCE.call((), {}))

    def timed_out(self, timeouts: Sequence[Timeout]) -> None:
        self._time_ms = max([self._time_ms, *(each.armed for each in timeouts if each.timer == CLOCK)])
        super().timed_out(timeouts)

    def executed(self, command: bytes, result: Any, caller: Caller | None = None) -> None:
        """Checks the result of a command against the model. Calls of objects start with a zero byte."""
        if not command.startswith(b"\0"):
            super().executed(command, result, caller)
            return
        if (order := self._orders.get(command)) is None:
            if result[0] != Outcome.RETURNED:
                raise Broken("effects", f"the call of a lease {command!r} was answered {result!r}")
            return
        if command in self._seen:
            raise Broken("11", f"{order} has taken effect twice")
        self._seen[command] = []
        if not order.key:
            self._check_call(command, order.postings[0], result)
        elif result[0] != Outcome.REFUSED:
            self._check_transaction(command, order, result)
        elif not any(map(self._may_be_refused, order.postings)):
            raise Broken("effects", f"{order} was refused: {result!r}")

    def _may_be_refused(self, posting: Posting) -> bool:
        """Whether the servers may still have to agree on the object, or on the attribute that the posting writes."""
        needed = 2 if posting.is_traced and self.release is not FIRST else 1
        return len(self._seals[posting.account == VAULT]) < needed

    def _check_transaction(self, command: bytes, order: BankOrder, result: bytes) -> None:
        """Checks a transaction: its calls run only if its key is missing, and all its parts succeed or none."""
        (txn, _), (stored, answers) = map(msgspec.msgpack.decode, (command[2:], result[1:]))
        found: Any = self.access.execute(None, Range(order.key.encode()))
        calls = () if found.count else order.postings
        before, have_returned = self._states.copy(), True
        for posting, answer in zip(calls, answers, strict=False):
            have_returned = self._check_call(command, posting, answer)
        outcome = self._compare(txn, stored) if stored else None
        is_complete = len(answers) == len(calls) or not isinstance(outcome, KvTxnResult)
        if bool(stored) != have_returned or not is_complete:
            raise Broken("effects", f"a transaction of {len(calls)} calls was answered {result!r}")
        if isinstance(outcome, KvTxnResult):
            self._stored[command] = txn, outcome
        else:  # a call has raised, or the store is full
            self._states = before
            self._seen[command] = [(name, before[name], before[name]) for name, _, _ in self._seen[command]]

    def _check_call(self, command: bytes, posting: Posting, answer: bytes) -> bool:
        """Checks the answer to a call, and applies the call to the model. Returns whether the call has returned."""
        if answer[0] == Outcome.REFUSED and self._may_be_refused(posting):
            return False
        if answer[0] == Outcome.FAILED and posting.fails == "always":
            return False
        if answer[0] in (Outcome.REFUSED, Outcome.FAILED):
            raise Broken("effects", f"{posting} was answered {answer!r}")
        before = after = self._states[posting.account]
        must_fail = posting.fails == "always" or (posting.fails and before.coins + posting.coins < 0)
        try:
            actual = POST.result(answer)
        except Overdrawn as error:
            actual = Balance(*error.args[0])
            is_right = must_fail and actual == before
        else:
            if posting.coins:
                after = Balance(before.changes + 1, before.coins + posting.coins, actual.after.checksum)
            known = self._seals[posting.account == VAULT]
            seals = tuple(known.setdefault(index, seal) for index, seal in enumerate(actual.seals))
            now = EPOCH + timedelta(milliseconds=self._time_ms)
            is_right = not must_fail and actual == Receipt(before, after, now, seals, actual.lease)
            if actual.lease:
                self._last_lease = posting.account, actual.lease
        if not is_right:
            raise Broken("effects", f"{posting} on {before} at {self._time_ms} ms was answered {actual}")
        self._states[posting.account] = after
        self._seen[command].append((posting.account, before, after))
        return isinstance(actual, Receipt)

    def queried(self, request: bytes, result: bytes) -> None:
        if not request.startswith(b"\0"):
            super().queried(request, result)
        elif (found := BALANCE.result(result)) != (expected := self._states[_name_in(request)]):
            raise Broken("effects", f"{_name_in(request)!r} has the state {found}, not {expected}")

    def has_timers(self, machine: StateMachine) -> bool:
        """See KvWorkload. A timer that was lost or repeated leaves a debt permanently."""
        debts = (DEBT.result(machine.query(_request_for(name, DEBT.call((), {})))) for name in ACCOUNTS)
        return super().has_timers(machine) or any(debts)

    def judge_objects(self, history: Sequence[ClientCall]) -> list[ClientCall]:
        """Checks that no call sees an older state than a call that preceded it. Returns the history of the store."""
        spans = defaultdict(list)
        for call in history:
            for name, before, after in self._states_of(call):
                spans[name].append((call, before.changes, after.changes))
        for name, all_spans in spans.items():
            for (first, _, reached), (second, seen, _) in permutations(all_spans, 2):
                is_earlier = first.returned_at is not None and first.returned_at < second.called_at
                is_in_order = first.session == second.session and 0 < first.seq < second.seq
                if (is_earlier or is_in_order) and seen < reached:
                    raise Broken("linearizable", f"{second} saw an older state of {name!r} than {first}")
        return list(self._of_store(history))

    def _states_of(self, call: ClientCall) -> Iterable[tuple[str, Balance, Balance]]:
        if call.is_read and call.request.startswith(b"\0"):
            reading = BALANCE.result(call.result)
            return [(_name_in(call.request), reading, reading)]
        return self._seen.get(call.request, ())

    def _of_store(self, history: Iterable[ClientCall]) -> Iterator[ClientCall]:
        """Yields the calls of the store, including the store's part of each transaction that had calls of objects."""
        for call in history:
            if not call.request.startswith(b"\0"):
                yield call
            elif call.request in self._stored:
                txn, result = self._stored[call.request]
                returned_at = call.returned_at or self.clock()
                yield call._replace(request=txn, result=result, returned_at=returned_at)


def _request_for(name: str, call: bytes) -> bytes:
    return b"\0" + name.encode() + b"\0" + call


def _name_in(request: bytes) -> str:
    return request[1:].partition(b"\0")[0].decode()
