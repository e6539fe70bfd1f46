"""The key-value store and replicated objects in one log: ``--object inventory=shop:Inventory``.

::

    KvCommand                               a command of the store
    0 | name | 0 | call                     a call of an object
    0 | 0 | (transaction, calls)            a transaction of the store and calls of objects, all or nothing

No encoded message begins with a zero byte, so servers without objects refuse the last two. An object exists as soon as
all members have its class, which the log says (``VersionedStateMachine``). Until then this machine does what the store
does, and its snapshots are those of the store.

The store and the objects share the numbers of timers. Each object has a range of negative numbers, which its name
determines. The highest one stands for the object's VERSION (see the example in machines/internal.py). The object's own
timers 1, 2, ... count down from there. Once it has granted a lease, its IDs are far larger than its range. They then
continue in the unused numbers below, and start again at the top where the next object's range begins.

With access control, calls need the permission for the key ``objects/NAME``. Operations need the root role.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from functools import partial
from hashlib import blake2b
from itertools import chain, pairwise
from typing import Any
from zlib import crc32

import msgspec

from paxos_rsm.errors import ConfigError, MachineFailed
from paxos_rsm.machines.base import CLOCK, VERSION, Caller, NewForm, OneShot, Position, Timeout, Timer
from paxos_rsm.machines.effects import Work
from paxos_rsm.machines.internal import COLLIDING_LEASE, ENDS_LEASE, ENDS_OBJECT_TIMER, NO_VERSION
from paxos_rsm.machines.slices import SliceReader, Slices
from paxos_rsm.objects.machine.executor import Job
from paxos_rsm.objects.machine.forecast import Forecast
from paxos_rsm.objects.machine.object_machine import MISSING, ObjectMachine
from paxos_rsm.objects.machine.operations import DELETE, OPERATION
from paxos_rsm.objects.machine.rounds import RunsRounds
from paxos_rsm.objects.machine.snapshots import LENGTH_BYTES, framed
from paxos_rsm.objects.methods import Outcome, refusal
from paxos_rsm.store.machine.access import OLD_REVISION
from paxos_rsm.store.machine.machine import CommandCodec, KeyValueMachine
from paxos_rsm.store.machine.permission_checks import refusal as denial
from paxos_rsm.store.machine.store_snapshot import MAGIC_OBJECTS
from paxos_rsm.store.machine.txn import conditions_hold
from paxos_rsm.store.machine.types import KvTxnResult, Put, Range, Txn
from paxos_rsm.store.machine.validation import check, needs_quota

TIMER_BITS = 31
"""The range of an object has 2 ** TIMER_BITS timers."""
LOWEST_TIMER = -(1 << 63)
PREDICTIONS_MAX = 2
"""Number of repeats after which a transaction runs its calls whatever its conditions say, so that it finishes."""
DECODE_EFFECTS = msgspec.msgpack.Decoder(list[bytes]).decode


class StoreWithObjects(KeyValueMachine, RunsRounds):
    """The key-value store and named objects as one state machine, so that a transaction can change both.

    It routes each command, query and timer to the store or to one :class:`ObjectMachine`. The leader only predicts
    permissions and conditions. Every server checks them again when it applies an effect, and a transaction changes
    either the store and all its objects, or none of them.
    """

    objects: Mapping[str, ObjectMachine]

    def __init__(self, codec: CommandCodec, objects: Mapping[str, ObjectMachine]) -> None:
        """Gives each object a range of timer numbers by the hash of its name. Raises ConfigError if two collide."""
        super().__init__(codec)
        RunsRounds.__init__(self, dict(sorted(objects.items())))
        self._by_timer = {_timer_base(name): machine for name, machine in self.objects.items()}
        if len(self._by_timer) != len(objects):
            raise ConfigError(
                f"two of the objects {', '.join(self.objects)} have names with the same hash; rename one"
            )
        self._known_objects = self._by_timer
        bases = sorted(self._by_timer)
        self._spans = {base: base - lower - 1 for lower, base in pairwise([LOWEST_TIMER, *bases])}
        """How many timer numbers each object can use before those of the next one, by its highest number."""
        self.versions = {timers: machine.version for timers, machine in self._by_timer.items()}
        """Versions of the classes, by the timer that reports them."""
        self.forms = {timers: machine.forms[VERSION] for timers, machine in self._by_timer.items()}

    def _existing(self) -> dict[str, ObjectMachine]:
        return {name: machine for name, machine in self.objects.items() if machine.exists}

    # ---- commands ------------------------------------------------------------------------------------------

    def portable(self, command: bytes) -> bytes:
        if not command.startswith(b"\0"):
            return super().portable(command)
        if not command.startswith(b"\0\0"):  # a call of an object, which has no protobuf
            return command
        try:
            txn, calls = msgspec.msgpack.decode(command[2:], type=tuple[bytes, list[bytes]])
        except msgspec.DecodeError:
            return command
        return b"\0\0" + msgspec.msgpack.encode((super().portable(txn), calls))

    def jump(self, time_ms: int) -> None:
        """The positions of events jump with the revision, because watchers may have saved those of lost events."""
        events_must_jump = self._store.events_must_jump
        super().jump(time_ms)
        if events_must_jump:
            for machine in self._existing().values():
                machine.resume_events_at(self._store.revision)

    def bump_revision(self, by: int | None) -> None:
        super().bump_revision(by)
        if by is None:
            self._store.events_must_jump = bool(self._existing())

    def apply_batch(self, commands: Sequence[bytes], at: Position) -> list[Any]:
        """Applies commands that were logged without a caller and without effects."""
        return self.apply_effects(None, commands, None, at)

    def apply_as(self, caller: Caller | None, commands: Sequence[bytes], at: Position) -> list[Any]:
        """Applies commands that were logged without effects, with the permissions of ``caller``."""
        if caller is None:  # only the store itself calls this, while it has alarms
            return super().apply_as(caller, commands, at)
        return self.apply_effects(caller, commands, None, at)

    def apply_effects(
        self, caller: Caller | None, commands: Sequence[bytes], effects: Sequence[bytes] | None, at: Position
    ) -> list[Any]:
        """Applies commands in order, up to the first stale effect. If ``effects`` is None, objects run the calls."""
        to_store = super().apply_batch if caller is None else partial(super().apply_as, caller)
        if not any(command.startswith(b"\0") for command in commands):
            results: list[Any] = to_store(commands, at)
            return results
        results = []
        for offset, command in enumerate(commands):
            here = Position(at.slot, at.index + offset)
            effect = None
            if effects is not None:
                effect = self._whole(effects[offset]) if offset < len(effects) else b""
            if not command.startswith(b"\0"):
                result = to_store([command], here)[0]  # a command of the store
            elif command.startswith(b"\0\0"):  # a transaction with calls of objects
                result = self._transact(command[2:], effect, here, caller, to_store)
            else:
                result = self._call(command, effect, here, caller)
            if result is None:  # the effect is stale
                break
            results.append(result)
        return results

    def _call(
        self, command: bytes, effect: bytes | None, at: Position, caller: Caller | None
    ) -> bytes | None:
        """Checks and applies one call of an object, and returns its answer. Returns None if its effect is stale."""
        _, machine, call = self._resolve(command)
        if isinstance(machine, bytes):
            return machine
        if refused := self._access_refusal(command, caller, at.slot):
            return refused
        if effect is None or not machine.stored.form.has_effects:
            return machine.apply(call, at)
        return machine.apply_if_fresh(effect, at)

    def _resolve(
        self, request: bytes, *, is_command: bool = True
    ) -> tuple[bytes, ObjectMachine | bytes, bytes]:
        """Splits a request into the object's name, its machine (or an encoded refusal), and the call for that machine.

        Until all servers have an object, commands are refused, and queries find its initial state.
        """
        name, _, call = request[1:].partition(b"\0")
        shown = name.decode(errors="replace")
        folder, slash, inner = name.partition(b"/")
        if inner and shown in self.objects:  # not a folder: in tests, an object's name may contain a slash
            folder, slash, inner = name, b"", b""
        machine = self.objects.get((folder + slash).decode(errors="replace"))
        if machine is None or shown.encode() != name:
            return name, refusal(f"there is no object {shown!r}; name it with --object on all servers"), b""
        if is_command and not machine.exists:
            problem = MISSING if call == DELETE else f"not all servers have the object {shown!r} yet"
            return name, refusal(problem), b""
        return name, machine, inner + b"\0" + call if slash else call

    def _access_refusal(
        self,
        request: bytes,
        caller: Caller | None,
        slot: int,
        *,
        is_read: bool = False,
        is_repeated: bool = False,
    ) -> bytes:
        """Checks the caller's permission for an object. Returns the encoded refusal, or empty bytes if allowed."""
        if caller is None:
            return b""
        key = b"objects/" + request[1:].partition(b"\0")[0]
        needed = Range(key) if is_read else Put(key, b"")
        error = self.access.may_administer(caller) if _is_operation(request) else None
        if error is None:
            error = self.refusal(caller, needed, slot, is_repeated=is_repeated)
        elif self.on_check is not None:
            self.on_check(caller, needed, error, slot)
        return b"" if error is None else refusal(error.message)

    def _transaction(self, data: bytes) -> tuple[bytes, Txn, list[bytes]] | bytes:
        """Parses a transaction that contains calls of objects.

        Returns ``(encoded store transaction, decoded store transaction, calls)``, or an encoded refusal if it is
        invalid.
        """
        try:
            txn, calls = msgspec.msgpack.decode(data, type=tuple[bytes, list[bytes]])
        except msgspec.DecodeError as error:
            return refusal(f"this is no transaction with objects: {error}")
        command = self._codec.decode(txn, self._ops_max)
        if not calls or not isinstance(command, Txn):
            return refusal("calls of objects can only be part of a transaction")
        if any(map(_is_operation, calls)):
            return refusal("a transaction cannot load or delete objects")
        return txn, command, calls

    def _transact(
        self, data: bytes, effect: bytes | None, at: Position, caller: Caller | None, to_store: Any
    ) -> bytes | None:
        """Executes calls of objects and a store transaction, all or nothing. The answer has the results of both.

        If a call fails, its answer is the last one, and the store has executed nothing. None: an effect is stale.
        """
        if isinstance(parsed := self._transaction(data), bytes):
            return parsed
        txn, command, calls = parsed
        machines: list[ObjectMachine] = []
        for call in calls:
            _, machine, _ = self._resolve(call)
            if isinstance(machine, bytes):
                return machine  # executes nothing, like servers without objects
            outdated = refusal(OLD_REVISION.message)
            if self._access_refusal(call, caller, at.slot, is_repeated=True) == outdated:
                return outdated  # The client repeats the transaction.
            machines.append(machine)
        if (
            check(command, self._ops_max) is not None
            or (caller is not None and self.refusal(caller, command, at.slot, is_repeated=True) is not None)
            or not conditions_hold(self._store, command)
        ):
            calls, machines = [], []  # the transaction will not succeed, so no call runs
        begun = [(machine, machine.begin()) for machine in dict.fromkeys(machines)]
        effects = iter(DECODE_EFFECTS(effect) if effect else ())
        answers: list[bytes | None] = []
        failed = False
        for call, machine in zip(calls, machines, strict=True):
            call_effect = next(effects, b"") if effect is not None and machine.has_effects else None
            answers.append(answer := self._call(call, call_effect, at, caller))
            if failed := answer is None or answer[0] != Outcome.RETURNED:
                break
        result = None if failed else to_store([txn], at)[0]
        has_succeeded = isinstance(result, KvTxnResult) and result.succeeded
        for machine, mark in begun:
            machine.end(mark, undo=not has_succeeded)
        if None in answers:
            return None
        stored = b"" if failed else self.encode_result(result)
        return bytes([Outcome.RETURNED]) + msgspec.msgpack.encode((stored, answers))

    def encode_result(self, result: Any) -> bytes:
        """Encodes a result of the store. The answer of an object is encoded already."""
        return result if type(result) is bytes else super().encode_result(result)

    # ---- rounds --------------------------------------------------------------------------------------------

    def needs_effect(self, work: bytes | Timeout) -> bool:
        """Whether work must go to the executor: a call of an object, or one of its timers."""
        if isinstance(work, bytes):
            return work.startswith(b"\0")
        owned = self._object_timeout(work)
        return owned is not None and owned[0].needs_effect(owned[1])

    def _object_timeout(self, timeout: Timeout) -> tuple[ObjectMachine, Timeout] | None:
        """Returns the object that owns a timer, and the timeout translated to that object's timer numbers.

        Returns None if the timeout is for a lease of the store.
        """
        if not self._is_reserved(timeout.timer) and super().is_armed(timeout.timer):
            return None
        owner = None if timeout.armed & ENDS_LEASE else self._owner_of(timeout.timer)
        return owner and (owner[0], Timeout(owner[1], timeout.armed & ~ENDS_OBJECT_TIMER))

    def _jobs_of(self, work: Sequence[Work]) -> Iterator[Job | None]:
        """Yields the executor's job for each item of ``work``, or None for an item that needs no effect.

        A transaction's calls should run only if it will succeed, which this method predicts from the applied state. It
        ends the round where that prediction becomes unreliable; see ``forecast.py``.
        """
        forecast, has_transaction = Forecast(self._store), False
        for item, caller, repeats in work:
            if repeats and has_transaction:
                return
            if isinstance(item, Timeout):
                owned = self._object_timeout(item)
                yield owned and owned[0].job_of(owned[1])
            elif not item.startswith(b"\0"):
                forecast.add(self._codec.decode(item, self._ops_max))
                yield None
            elif not item.startswith(b"\0\0"):
                yield next(self._jobs_of_calls([item], caller), None)
            elif isinstance(parsed := self._transaction(item[2:]), bytes) or check(parsed[1], self._ops_max):
                yield None
            else:
                _, txn, requests = parsed
                if not forecast.knows_conditions(txn):
                    return
                holds = self._allows(caller, txn) and conditions_hold(self._store, txn)
                runs = holds or (repeats >= PREDICTIONS_MAX and self._allows(caller, txn))
                calls = [job.calls[0] for job in self._jobs_of_calls(requests if runs else (), caller)]
                yield Job(calls, is_transaction=True) if calls else None
                may_be_refused = len(calls) < len(requests) or (forecast.may_be_full and needs_quota(txn))
                if repeats or (holds and may_be_refused):
                    return
                forecast.add(*(txn.success if holds else txn.failure))
                has_transaction = True

    def _jobs_of_calls(self, requests: Iterable[bytes], caller: Caller | None) -> Iterator[Job]:
        """Yields a job for each call that needs an effect, up to the first one that the servers will refuse."""
        for request in requests:
            name, machine, call = self._resolve(request, is_command=False)
            if isinstance(machine, bytes) or (caller and not self._may_call(caller, name, request)):
                return
            if not machine.exists:
                machine.stored.is_deleted &= request.endswith(
                    DELETE
                )  # the notice of this round then creates it
                return
            if job := machine.job_of(call):
                yield job

    def _may_call(self, caller: Caller, name: bytes, request: bytes) -> bool:
        """Whether the caller may write the key ``objects/NAME`` and, for a load or delete, has the root role."""
        lacks_root = _is_operation(request) and self.access.may_administer(caller) is not None
        return not lacks_root and self._allows(caller, Put(b"objects/" + name, b""))

    def _allows(self, caller: Caller | None, command: Put | Txn) -> bool:
        """Checks a permission without an entry in the audit log."""
        access = self.access
        return caller is None or not access.is_enabled or not denial(access, self._store, caller, command)

    def apply_timeouts(self, timeouts: Sequence[Timeout], effects: Sequence[bytes], at: Position) -> bool:
        """Applies the effects of objects' timers. Returns whether none of them was stale."""
        owners = [self._owner_of(each.timer) for each in timeouts]
        pairs = zip(owners, map(self._whole, effects), strict=False)
        return None not in [owner and owner[0].apply_if_fresh(effect, at) for owner, effect in pairs]

    # ---- queries -------------------------------------------------------------------------------------------

    def query(self, request: bytes) -> bytes:
        """Passes a query to its object if it begins with a zero byte, and otherwise to the store."""
        if not request.startswith(b"\0"):
            return super().query(request)
        _, machine, call = self._resolve(request, is_command=False)
        return machine if isinstance(machine, bytes) else machine.query(call)

    def begin_query(self, request: bytes) -> bytes | Iterator[bytes]:
        """Answers the query of an object at once. Only the store may answer in several steps."""
        return self.query(request) if request.startswith(b"\0") else super().begin_query(request)

    def query_refusal(self, caller: Caller, request: bytes) -> bytes | None:
        """Returns the encoded refusal if the caller may not read the queried keys or object, and otherwise None."""
        if not request.startswith(b"\0"):
            return super().query_refusal(caller, request)
        return self._access_refusal(request, caller, 0, is_read=True) or None

    def has_changed(self) -> bool:
        """Whether any object has changed since the last call. Asking an object resets it, so none is skipped."""
        return True in [machine.has_changed() for machine in self.objects.values()]  # asks each of them

    def part_of(self, request: bytes) -> object:
        """Returns a value that changes whenever the object of a waiting query changes (see DividedStateMachine)."""
        if not request.startswith(b"\0"):
            return object()  # never equal
        _, machine, call = self._resolve(request, is_command=False)
        return machine if isinstance(machine, bytes) else machine.part_of(call)

    # ---- time ----------------------------------------------------------------------------------------------

    @property
    def time_ms(self) -> int:
        """The cluster's time, in milliseconds since 1970. It is 0 while no object exists."""
        return max((machine.time_ms for machine in self._existing().values()), default=0)

    def has_read_time(self) -> bool:
        """Whether a query of any object has read the time since the last call of this method."""
        return True in [machine.has_read_time() for machine in self._existing().values()]  # asks each of them

    def take_timers(self) -> Sequence[Timer | OneShot]:
        """Returns the new timers of the store and the objects. A lease whose id is in an object's range is shifted."""
        armed = [
            each._replace(timer=each.timer + COLLIDING_LEASE) if self._is_reserved(each.timer) else each
            for each in super().take_timers()
        ]
        for timers, machine in self._by_timer.items():
            if machine.exists:  # before that, not all servers would execute the timeout
                for each in machine.take_timers():
                    offset = (each.timer - 1) % self._spans[timers] + 1
                    armed.append(each._replace(timer=timers - offset))
        return armed

    def is_armed(self, timer: int) -> bool:
        """Whether a number from :meth:`take_timers` belongs to a running lease or timer."""
        if self._is_reserved(timer - COLLIDING_LEASE):
            return super().is_armed(timer - COLLIDING_LEASE)
        if not self._is_reserved(timer) and super().is_armed(timer):
            return True
        if (owner := self._owner_of(timer)) is None:
            return False
        machine, own_timer = owner
        return own_timer == VERSION or machine.is_armed(own_timer)

    def time_out(self, timeouts: Sequence[Timeout], at: Position) -> None:
        """Passes timeouts and notices to the store, and to the objects under their own timer numbers."""
        super().time_out(timeouts, at)  # ignores those of objects
        # The time comes last, because an object that begins to exist here needs it. Earlier times must not count:
        # a server that was started later does not know them.
        for timeout in sorted(timeouts, key=lambda each: each.timer == CLOCK):
            if timeout.timer == CLOCK:
                for each in self._existing().values():
                    each.time_out([timeout], at)
            elif (owner := self._owner_of(timeout.timer)) is not None:
                machine, own_timer = owner
                if own_timer == VERSION and not NO_VERSION < timeout.armed < ENDS_LEASE:
                    continue  # Not all members have the object, or a lease with this number ends.
                own = Timeout(own_timer, timeout.armed & ~ENDS_OBJECT_TIMER)
                machine.time_out([timeout if isinstance(timeout, NewForm) else own], at)

    def announcements(
        self, versions: Mapping[int, int], others: Callable[[], Mapping[int, Collection[int | None]]]
    ) -> Sequence[Timeout]:
        """Returns one notice per object for the leader to put before commands: its version or a new form."""
        return [
            machine.announcement(timers, versions[timers], others, is_alone=False)
            for timers, machine in self._by_timer.items()
        ]

    def _is_reserved(self, timer: int) -> bool:
        """Whether a timer number is in the range of an object. It rounds up to the highest number of a range."""
        return -(-timer >> TIMER_BITS << TIMER_BITS) in self._by_timer

    def _owner_of(self, timer: int) -> tuple[ObjectMachine, int] | None:
        """Returns the object that has a timer, and the object's own number for it. None if it is above all ranges."""
        if timer in self._by_timer:
            return self._by_timer[timer], VERSION
        above = sorted(each for each in self._by_timer if each > timer)
        if not above:
            return None
        # The nearest object has the timer, unless the leader has not been given that object yet.
        for highest in above:
            machine = self._by_timer[highest]
            for own_timer in range(highest - timer, machine.timers_made + 1, self._spans[highest]):
                if machine.is_armed(own_timer):
                    return machine, own_timer
        return self._by_timer[above[0]], above[0] - timer

    # ---- the whole state -----------------------------------------------------------------------------------

    def snapshot(self) -> Slices:
        """Returns the state as of this call, in parts: first the objects, and then the store."""
        store = super().snapshot()
        return Slices(chain(self.objects_snapshot(), store), store.close)

    def objects_snapshot(self) -> Iterator[bytes]:
        """Returns the objects' section of a snapshot, which is empty without objects.

        A deleted one has only its name.
        """
        parts = {
            name: machine.snapshot() if machine.exists or machine.parts else ()
            for name, machine in self.objects.items()
            if machine.exists or machine.parts or machine.stored.has_tombstone
        }
        return _packed(parts) if parts else iter(())

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Restores the objects, if the snapshot begins with any, and then the store."""
        for machine in self.objects.values():
            machine.clear()
        reader = SliceReader(chunks, "the objects and the key-value store")

        def part() -> bytes:
            return reader.read(int.from_bytes(reader.read(LENGTH_BYTES), "big"))

        head = reader.read(len(MAGIC_OBJECTS))
        if head == MAGIC_OBJECTS:
            head = b""
            while name := part().decode(errors="replace"):
                if (first := part()) and name in self.objects:
                    self.objects[name].restore(chain([first], iter(part, b"")))
                elif name in self.objects:
                    self.objects[name].mark_deleted()
                elif first:
                    raise MachineFailed(
                        f"the cluster has the object {name[:100]!r}; name it with --object on this server, too"
                    )
        super().restore(chain([head], reader.rest()))

    def digest(self) -> bytes:
        """Returns a hash of the store and the existing objects. Without any, it equals that of a plain store."""
        digests = [machine.digest() for machine in self._existing().values()]
        of_store = super().digest()
        return blake2b(of_store + b"".join(digests), digest_size=16).digest() if digests else of_store

    def running_digest(self) -> bytes:
        hashes = [machine.running_digest() for machine in self._existing().values()]
        return super().running_digest() + b"".join(hashes)


def _is_operation(request: bytes) -> bool:
    """Whether a request dumps, loads or deletes an object, instead of calling one of its methods."""
    return request.startswith(OPERATION, request.find(b"\0", 1) + 1)


def _timer_base(name: str) -> int:
    """Returns the number from which the timers of an object count down."""
    return -((crc32(name.encode()) >> 1) + 1 << TIMER_BITS)


def _packed(objects: Mapping[str, Iterable[bytes]]) -> Iterator[bytes]:
    """Yields the objects' section of a snapshot: a marker, and then each object's name and parts.

    Each name and part is prefixed with its length. A zero length ends each object, and another one ends the section.
    """
    yield MAGIC_OBJECTS
    for name, parts in objects.items():
        for part in chain([name.encode()], parts):
            # An empty part stays unframed. It only lets the server do other work.
            yield framed(part) if part else part
        yield bytes(LENGTH_BYTES)
    yield bytes(LENGTH_BYTES)
