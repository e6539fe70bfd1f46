"""The state machine of a replicated object."""

import json
import logging
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from decimal import getcontext
from functools import partial
from hashlib import blake2b
from itertools import chain, count, repeat
from typing import Any, TypeVar
from zlib import crc32

import msgspec

from paxos_rsm.errors import MachineFailed
from paxos_rsm.machines.base import (
    CLOCK,
    NO_FORM,
    NO_VERSION,
    VERSION,
    BeginStrict,
    Caller,
    NewForm,
    OneShot,
    Position,
    Timeout,
    Timer,
)
from paxos_rsm.machines.effects import StateVersion
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.json_state import state_to_json
from paxos_rsm.objects.machine.caches import Caches
from paxos_rsm.objects.machine.calls import MethodCalls, OutOfTime, failure
from paxos_rsm.objects.machine.executor import Job
from paxos_rsm.objects.machine.forms import FIRST_VERSION, ClassForm, Form, class_form
from paxos_rsm.objects.machine.operations import (
    DELETE,
    DUMP,
    LOAD,
    OPERATION,
    collected,
    document_in,
    replace_state,
)
from paxos_rsm.objects.machine.rounds import EffectPart, RunsRounds
from paxos_rsm.objects.methods import RETURNED, Outcome, refusal
from paxos_rsm.objects.packing import LEFT_OUT, PackingFailed
from paxos_rsm.objects.replicated import Replicated, Scheduled
from paxos_rsm.objects.state.constants import with_constants
from paxos_rsm.objects.state.containers import ENCODE
from paxos_rsm.objects.state.editions import NEWEST, Edition
from paxos_rsm.objects.state.effects import DECODE_EFFECT, Effect, Patch, PatchWriter, apply_patches
from paxos_rsm.objects.state.journal import Journal, View
from paxos_rsm.objects.state.loans import store_loans
from paxos_rsm.objects.state.narrowing import Narrowing, NotAgreed
from paxos_rsm.objects.state.shapes import encodable, encoded, with_variant
from paxos_rsm.objects.state.sizes import estimated_bytes
from paxos_rsm.objects.state.value_caches import without_filling

EPOCH = datetime.fromtimestamp(0, UTC)
LENGTH_BYTES = 4
LEASES, TIMERS = "_Replicated__leases", "_timers"

MISSING = "that object does not exist"
MANUAL = "(docs/build/changing-a-class.md)"
FORMED = 1 << 31
"""Added to the version in log and snapshots that have a form. Servers that know no forms refuse such a version."""
STRICT = 1 << 30
"""Stands for a version in the notice that begins the strict rules (``replay/old_calls.py``)."""
FIRST_BYTES_MAX = 64 * 1024
"""Largest first value of an attribute in the log. For a larger one, each server takes the value in its class."""
DECODE_NEW_FORM = msgspec.msgpack.Decoder(tuple[int, Form, dict[str, list[bytes]]]).decode
"""The number of the form, the form, and the first values of its attributes."""
DECODE_CONDITIONAL = msgspec.msgpack.Decoder(tuple[StateVersion, int, StateVersion, bytes]).decode
"""An effect in the log: the version and the time from which it was computed, the version after it, and the Effect."""

T = TypeVar("T")

log = logging.getLogger(__name__)


class ObjectMachine(RunsRounds):
    """Implements the optional interfaces of a state machine for effects, digests, time, forms and waiting queries.

    The log says which form of the class counts (``forms.py``). The state has no other attributes and fields than that.
    The form also names an edition. Before ``Edition.EFFECTS``, every server runs every command (``replay/``).

    A snapshot is a sequence of parts, each after its length: the header, then for each attribute its elements
    in lists, and an empty part. The header is a map, so that later versions can add to it.
    """

    objects: "Mapping[str, ObjectMachine]"

    def __init__(self, replicated: Replicated) -> None:
        super().__init__({"": self})
        self._definition = definition_of(type(replicated))
        self._name = self._definition.name
        self.objections = self._definition.objections
        self._caches = Caches(replicated)
        self._decimal_context = getcontext().copy()
        self._has_strict_notice = False
        self._queries_changed = 0
        """The last form that may have changed the results of queries, so that those that wait are repeated."""
        self.version = self._definition.version
        self.versions = {VERSION: self.version}
        self._own = class_form(self._definition)
        self.accepts_changes = False
        """Whether changed commands may replay a log of an earlier edition."""
        self.may_drop_data = False
        """Whether stored attributes and fields that the class lacks are dropped with a warning, as in development."""
        self.changed: Callable[[], str] = str
        """Returns why this class cannot continue a state of which the log does not say the form. Empty: it can."""
        self.withheld: Collection[str] = ()
        """New commands of this class. They are refused while the log does not say the form: others may lack them."""
        self.state_version: StateVersion
        self.changed_form_at = 0
        """The last slot in which this server has replaced one form by another, or has deleted the object."""
        self._upload: list[bytes] = []
        """The parts of the last load that this server has received as the leader."""
        self._activate(NO_VERSION)
        self._pending_reported: set[str] = set()
        self.packing_error = ""
        """Why the last snapshot does not have the form that the class declares."""
        self._take(replicated)
        self._journal.checksum = 0  # ignores initial values: a newer class may have more
        self.forms = {VERSION: self._own.number}

    def _with_constants(self, function: Callable[..., T]) -> Callable[..., T]:
        return with_constants(self._definition.cls, self._constants, function)

    def _take(self, replicated: Replicated) -> None:
        missing = self._definition.shapes.keys() - vars(replicated).keys()
        if missing:
            raise TypeError(f"{self._name}.{min(missing)} has no value; set it in __init__")
        self.object = replicated
        self._journal: Journal = vars(replicated)["_journal"]
        store_loans(vars(replicated), self._definition.shapes)  # of the constructor
        self._tell_journal()
        self._journal.lock()
        self._seen: tuple[int, ...] | None = None
        """The last command at the last call of :meth:`has_changed`. None: the state is new."""

    def _tell_journal(self) -> None:
        """Tells the journal what all servers can do, so that the object does not do more."""
        self._journal.narrowing = self._narrowing
        # Servers of the first release have no forms.
        self._journal.all_are_newest = self._form is not None or not self.exists
        self._journal.is_strict = self._has_strict_notice or self._edition >= Edition.EFFECTS
        self._journal.edition = self._edition
        self._journal.sizes = {} if self._form is None else self._form.sizes()

    # ---- calls ---------------------------------------------------------------------------------------------

    def apply(self, command: bytes, at: Position) -> bytes:
        """Executes a command of the object. If it raises, the state is as before, and the answer says so."""
        return self.apply_batch([command], at)[0]

    def apply_batch(self, commands: Sequence[bytes], at: Position) -> list[bytes]:
        """Executes several commands, which is cheaper."""
        return self._calls.execute(self.object, commands, zip(repeat(at.slot), count(at.index)))

    def encode_result(self, result: bytes) -> bytes:
        """Returns an answer, which is encoded already."""
        return result

    def query(self, request: bytes) -> bytes:
        """Executes a query of the object. If it begins with "?", the answer stays empty until the result is true."""
        if request == DUMP:
            return self._dump("")
        return self._calls.query(self.object, request, self.executor.limit_query)

    @property
    def has_form(self) -> bool:
        """Whether the log says the form of the class."""
        return self._form is not None

    def is_own_form(self, number: int) -> bool:
        """Whether a hash of a form is that of this class, in any edition."""
        return number == self._own.number or any(each.number == number for each in self._earlier_forms())

    def _earlier_forms(self) -> list[ClassForm]:
        from paxos_rsm.objects.replay.old_calls import earlier_form

        editions = () if self._definition.has_records else (Edition.FIRST, Edition.PLAIN_PYTHON)
        return [earlier_form(self._definition, each) for each in editions]

    @property
    def exists(self) -> bool:
        """Whether the log says that all members have the class."""
        return self._log_version > NO_VERSION

    def clear(self) -> None:
        """Resets the state, as if the object had never been created."""
        self._activate(NO_VERSION)
        self._has_strict_notice = False
        self._replace(type(self.object)())
        self._journal.checksum = 0

    def _replace(self, other: Replicated) -> None:
        """Gives the object the state of another one. Values that its methods have cached are removed."""
        state, new = vars(self.object), vars(other)
        state.update(new)
        for cached in state.keys() - new.keys():
            del state[cached]
        self._caches.clear(self.object)
        self._take(self.object)

    def begin(self) -> int:
        """Begins a transaction of several calls. Returns its mark for :meth:`end`."""
        return self._journal.begin_from_log()

    def end(self, mark: int, *, undo: bool) -> None:
        """Ends a transaction. With ``undo``, the state is as it was at its beginning."""
        self._journal.end(mark, undo=undo)

    def has_changed(self) -> bool:
        """Whether a command was executed since the last call."""
        seen, self._seen = self._seen, self._journal.at
        return seen != self._seen

    def part_of(self, _request: bytes) -> object:
        """See DividedStateMachine. This machine has one part."""
        return self._journal, self._journal.at, self._queries_changed

    # ---- effects -------------------------------------------------------------------------------------------

    def needs_effect(self, work: bytes | Timeout) -> bool:
        """See EffectStateMachine. The edition may change before a command is applied, so all of them pass the gate."""
        return isinstance(work, bytes) or (work.timer > 0 and self._edition >= Edition.EFFECTS)

    def _job_of(self, work: bytes | Timeout, _caller: Caller | None) -> Job | None:
        call = self.for_executor(work) if isinstance(work, bytes) else work
        stopped = "is not possible with --machine; load a dump into a new cluster" if call == DELETE else ""
        return Job([("", call)], stopped=stopped) if self.has_effects else None

    def apply_effects(
        self, _caller: Caller | None, commands: Sequence[bytes], effects: Sequence[bytes], at: Position
    ) -> list[bytes]:
        """See EffectStateMachine."""
        if self._edition < Edition.EFFECTS:
            return self.apply_batch(commands, at)
        answers = []
        for index, effect in enumerate(effects[: len(commands)], at.index):
            if (answer := self.apply_if_fresh(self._whole(effect), Position(at.slot, index))) is None:
                break
            answers.append(answer)
        return answers

    def apply_timeouts(self, _timeouts: Sequence[Timeout], effects: Sequence[bytes], at: Position) -> bool:
        """See EffectStateMachine."""
        return None not in [self.apply_if_fresh(self._whole(each), at) for each in effects]

    def apply_if_fresh(self, conditional: bytes, at: Position) -> bytes | None:
        """Applies an effect from the log, and returns its answer. None: it is stale or missing."""
        if not (conditional and self.has_effects):
            return None
        base, time_ms, version, effect = DECODE_CONDITIONAL(conditional)
        if base != self.state_version or time_ms != self._journal.time_ms:
            return None
        mark = self.begin()
        answer = self.apply_effect(effect, at)
        if self.exists:
            self._set_version(version)
            self._journal.end(mark)
        return answer

    def _set_version(self, version: StateVersion) -> None:
        self._journal.record(setattr, self, "state_version", self.state_version)
        self.state_version = version

    def compute(
        self, call: bytes | Timeout, version: StateVersion, time_ms: int, seed: Position, stopped: str
    ) -> tuple[bytes, int]:
        """Does what :meth:`record` does, at a given time. Returns the effect for the log, if any, and the Outcome."""
        journal, base = self._journal, self.state_version
        journal.record(setattr, journal, "time_ms", journal.time_ms)
        journal.time_ms = time_ms
        if self._narrowing is not None:
            journal.record(setattr, journal, "narrowing", journal.narrowing)
            journal.narrowing = self._narrowing.refusing
        if not isinstance(call, bytes) and not self._is_due(call):
            return b"", Outcome.RETURNED
        mark = self.begin()
        try:
            if isinstance(call, bytes) and not stopped and self._addressed(call)[1].startswith(OPERATION):
                effect = self._operate(*self._addressed(call))
            else:
                effect = self.record(call, seed, stopped)
            if unknown := self._not_in_form and self._not_in_form.intersection(
                _attributes_in(chain(effect.patches, *(each.patches for each in effect.steps)))
            ):
                raise NotAgreed(
                    f"{self._name}.{min(unknown).decode()} is retired, or not all servers have it yet"
                )
        except NotAgreed as error:
            self.end(mark, undo=True)
            if not isinstance(call, bytes):
                if str(error) not in self._pending_reported:
                    self._pending_reported.add(str(error))
                    log.error("a timer cannot run, and stays pending: %s", error)
                return b"", Outcome.REFUSED
            effect = Effect(refusal(f"{self.title_of(call)}: {error}"), [], [])
        self._set_version(version)
        return ENCODE((base, time_ms, version, effect.encoded())), effect.answer[0]

    def record(self, call: bytes | Timeout, seed: Position, stopped: str = "") -> Effect:
        """Executes a call or the timeout of a timer, and returns its effect. Needs :meth:`begin` and :meth:`end`.

        ``seed`` decides the numbers of ``self.random``. With ``stopped``, the call fails for that reason instead.
        Raises NotAgreed if the servers cannot execute it in their present form.
        """
        if stopped:
            log.error(
                "%s%s %s", "" if isinstance(call, bytes) else "a timer failed: ", self.title_of(call), stopped
            )
        self._journal.begin_notes()
        try:
            if not isinstance(call, bytes):
                return self._effect(self._fire(call.timer, seed, stopped) if self._is_due(call) else RETURNED)
            return self._effect(
                failure(f"{self.title_of(call)} {stopped}") if stopped else self.apply(call, seed)
            )
        finally:
            self._journal.notes = None
            self._caches.clear(self.object)

    def title_of(self, call: bytes | Timeout) -> str:
        """Returns ``Class.method`` for a call or the timeout of a running timer."""
        data = (
            self._addressed(call)[1]
            if isinstance(call, bytes)
            else self._owner(call.timer)[TIMERS][call.timer].call
        )
        return f"{self._name}.{_name_in(data)[:100].decode(errors='replace')}"

    def _addressed(self, call: bytes) -> tuple[str, bytes]:
        """Splits a call into the name of an object in a folder, if any, and the rest."""
        return "", call

    def _effect(self, answer: bytes) -> Effect:
        patches = PatchWriter(vars(self.object), self._definition.shapes).patches()
        return Effect(answer, patches, self._journal.armed.copy())

    def apply_effect(self, data: bytes, at: Position) -> bytes:
        """Applies an encoded effect to the state in which it was recorded, and returns its answer. Runs no command."""
        journal, effect = self._journal, DECODE_EFFECT(data)
        if effect.clears:
            self.clear()
            self.is_deleted, self.changed_form_at = True, at.slot
            return RETURNED + b"%d" % at.slot
        journal.at, journal.checksum = (at.slot, at.index), crc32(data, journal.checksum)
        for each in (effect, *effect.steps) if self._lacking else ():
            each.patches = _without(self._lacking, each.patches)
        mark = journal.begin_from_log()
        self._patch(effect)
        journal.end(mark)
        journal.armed += effect.armed
        return effect.answer

    def _patch(self, effect: Effect) -> None:
        apply_patches(vars(self.object), self._definition.shapes, effect.patches)
        self._caches.clear(self.object)

    # ---- dump, load and delete (operations.py) -------------------------------------------------------------

    def _dump(self, name: str) -> bytes:
        try:
            return self.executor.limit_query(self._dumped, self, name.encode(), False)
        except OutOfTime as error:
            return failure(f"the dump {error}")
        except Exception as error:
            return failure(f"the dump raised {type(error).__name__}: {error}")

    def _dumped(self, _machine: object, name: bytes, **_options: bool) -> bytes:
        document = None if self.is_deleted else self._document(name.decode())
        return refusal(MISSING) if document is None else RETURNED + json.dumps(document).encode()

    def _document(self, _name: str) -> dict[str, Any] | None:
        return state_to_json(self._definition, self.object)

    def for_executor(self, call: bytes) -> bytes:
        """Returns a call as the executor needs it. Only the leader calls this."""
        if OPERATION not in call or not (rest := self._addressed(call)[1]).startswith(OPERATION):
            return call
        return call.removesuffix(rest) + collected(rest, self._upload)

    def _operate(self, name: str, call: bytes) -> Effect:
        """Does what :meth:`record` does, for a call of an operator."""
        mark = self.begin()
        try:
            if call.startswith(LOAD):
                return self._load(name, document_in(call))
            return self._delete(name) if call == DELETE else Effect(RETURNED, [], [])
        except MemoryError:
            raise
        except Exception as error:  # also of a validator
            self.end(mark, undo=True)
            return Effect(refusal(f"{error}. The state has not changed"), [], [])
        finally:
            self._journal.notes = None
            self._journal.loans.clear()
            self._caches.clear(self.object)

    def _load(self, _name: str, document: Any) -> Effect:
        self._journal.begin_notes()
        replace_state(self.object, document, self._shapes)
        return self._effect(RETURNED)

    def _delete(self, _name: str) -> Effect:
        return Effect(RETURNED, [], [], clears=True)

    def timer_count(self) -> int:
        """Returns the number of pending timers and leases."""
        return len(vars(self.object)[TIMERS])

    # ---- time and versions ---------------------------------------------------------------------------------

    @property
    def time_ms(self) -> int:
        """See ClockStateMachine."""
        return self._journal.time_ms

    def has_read_time(self) -> bool:
        """See ClockStateMachine."""
        has_read, self._journal.has_read_time = self._journal.has_read_time, False
        return has_read

    def take_timers(self) -> list[Timer | OneShot]:
        """Returns the timers that were set since the last call."""
        armed, self._journal.armed = self._journal.armed, []
        return [self._timer(number) for number in armed if self.is_armed(number)]

    def _timer(self, number: int) -> Timer | OneShot:
        owner = self._owner(number)
        due = owner["_timers"][number].due
        if isinstance(due, datetime):
            return OneShot(number, number, _in_ms(due))
        if number in owner[LEASES]:
            return Timer(number, owner[LEASES][number], due)
        return OneShot(number, number, self._journal.time_ms + due, due)

    def _owner(self, _timer: int) -> dict[str, Any]:
        """Returns the state of the object that has set a timer."""
        return vars(self.object)

    def _arming(self, timer: int) -> int:
        """Returns the number of the last start of a timer. Only leases are restarted."""
        restarts: dict[int, int] = self._owner(timer)[LEASES]
        return restarts.get(timer, timer)

    def is_armed(self, timer: int) -> bool:
        """Whether a timer is running."""
        return timer in self._owner(timer)["_timers"]

    def time_out(self, timeouts: Sequence[Timeout], at: Position) -> None:
        """Executes the calls of timers that have run out."""
        for timeout in timeouts:
            timer, armed = timeout
            if timer == CLOCK:
                self._journal.time_ms = max(self._journal.time_ms, armed)
            elif isinstance(timeout, NewForm):
                self._begin_form(timeout.form, at.slot)
            elif timeout == (VERSION, STRICT):
                self._begin_strict()
            elif timer == VERSION:
                if self._form is None:
                    is_new = not self.exists
                    self._activate(max(self._log_version, armed, FIRST_VERSION))
                    self._tell_journal()
                    if is_new:
                        self._downgrade(self._shapes)
            elif not self.has_effects and self._is_due(timeout):
                self._fire(timer, at)

    def _is_due(self, timeout: Timeout) -> bool:
        timer = timeout.timer
        return self.is_armed(timer) and timeout.armed == self._arming(timer) and not self._is_early(timer)

    def _fire(self, timer: int, at: Position, stopped: str = "") -> bytes:
        """Removes a timer and executes its call. Returns the Outcome."""
        name = _name_in(self._owner(timer)[TIMERS][timer].call)
        if self.has_effects and name not in self._calls.commands:
            raise NotAgreed(f"the class of this server has no command {self._name}.{name.decode()}")
        call = self._end_timer(timer)
        if stopped:
            return bytes([Outcome.FAILED])
        self._check_timers([call])
        return self._calls.execute(self.object, [call], [(at.slot, at.index, timer)], by_timer=True)[0][:1]

    def _begin_strict(self) -> None:
        if self.exists and not self._journal.is_strict:  # only an object that exists is in snapshots
            self._has_strict_notice = True
            self._tell_journal()
            self._caches.clear(self.object)

    def strict_notices(self, timer: int = VERSION) -> Sequence[BeginStrict]:
        """See StrictStateMachine."""
        return () if self._has_strict_notice or self.has_effects else (BeginStrict(timer, STRICT),)

    def _is_early(self, timer: int) -> bool:
        """Whether the cluster's time is before that of a timer, because the entry with the time was lost."""
        due = self._owner(timer)["_timers"][timer].due
        return isinstance(due, datetime) and self._journal.time_ms < _in_ms(due)

    def _end_timer(self, timer: int) -> bytes:
        """Removes a timer. Returns its call."""
        journal = self._journal
        mark = journal.begin_from_log()
        scheduled: Scheduled = vars(self.object)["_timers"][timer]
        Replicated.cancel(self.object, timer)
        journal.end(mark)
        return scheduled.call

    def _check_timers(self, calls: Iterable[bytes]) -> None:
        """Reports timers of an earlier edition that call a missing command, or raises MachineFailed."""
        names = set() if self.has_effects else set(map(_name_in, calls))
        for name in sorted(names - self._calls.commands.keys()):
            told = f"a timer calls {self._name}.{name.decode()}, which this class does not have"
            if not self.accepts_changes and (self._form is None or name.decode() in self._form.commands):
                raise MachineFailed(
                    f"{told}. Keep the command until the timer has run out. If it has another name now, declare it "
                    f"with @command(name={name.decode()!r})"
                )
            log.error("%s. Nothing is executed", told)

    def _activate(self, version: int, form: Form | None = None, forms_begun: int = 0) -> None:
        """Begins to do what all servers with a form can do. Without one, they have at least this version."""
        definition, own = self._definition, self._own
        if form is not None and form.edition > NEWEST:
            raise MachineFailed(f"the cluster runs {self._name} with a newer paxos_rsm; upgrade this server")
        if form is None and version > self.version:
            raise MachineFailed(
                f"the cluster uses version {version} of {self._name}, and this server has version {self.version}; "
                "install the newer code on it"
            )
        if form is None and version != NO_VERSION and (changed := self.changed()):
            raise MachineFailed(changed)
        edition = Edition(form.edition) if form else NEWEST if version == NO_VERSION else Edition.FIRST
        if edition < Edition.EFFECTS:
            from paxos_rsm.objects.replay.old_calls import OldCalls, checked_form

            own = checked_form(definition, form, accepts_changes=self.accepts_changes)
        elif form is not None and (wrong := "; ".join(own.changed_types(form))):
            raise MachineFailed(
                f"this class does not fit the stored data: {wrong}. To change a type, start the earlier class, dump "
                f"the object, and load it again {MANUAL}"
            )
        self._lacking = self._check_lacking(own.lacking(form) if form else ())
        """The attributes and fields of the form that the class lacks. This server drops them."""
        self._form = form
        self._edition = edition
        self.is_deleted = False
        """Whether this server has applied a delete, and has had no command since. Not part of the state."""
        self.has_effects = form is not None and edition >= Edition.EFFECTS
        """Whether the log has the effects of this object's commands."""
        self.state_version = 0, 0, 0
        self.parts: list[EffectPart] = []
        """The first parts of a large effect."""
        self._narrowing = None if form is None else own.narrowing(form)
        self._constants = {} if form is None else own.other_constants(form)
        """The values that the log has for constants, where the class has others."""
        self._forms_begun = forms_begun
        """Number of forms that the log has begun. A NewForm counts only if it has the next number."""
        self._is_current = form == self._own.content
        self.accepts_changes &= not self._is_current
        self._log_version = version
        """The version that all servers had when the last command was sent. NO_VERSION before the first notice."""
        self._shapes = {
            name: shape for name, shape in definition.shapes.items() if not form or name in form.attributes
        }
        """The attributes that all servers have."""
        self._not_in_form = {name.encode() for name in definition.shapes.keys() - self._shapes.keys()}
        arguments = definition, self._caches, self._decimal_context, self._constants
        if edition < Edition.EFFECTS:
            self._calls: MethodCalls = OldCalls(*arguments, form, version, self.withheld)
        else:
            self._caches.watch_near_class(has_other_constants=bool(self._constants))
            self._calls = MethodCalls(*arguments)

    def _check_lacking(self, names: Collection[str]) -> set[bytes]:
        """Raises MachineFailed if stored attributes or fields that the class lacks would be lost unintentionally."""
        if lost := sorted(set(names) - self._definition.retired):
            told = f"the stored {self._name} has {', '.join(lost)}, which this class lacks"
            if not self.may_drop_data:
                raise MachineFailed(
                    f"{told}. To drop the data, declare Retired({', '.join(map(repr, lost))}) in the class. To rename "
                    f"it, start the earlier class, dump the object, and load it again {MANUAL}"
                )
            log.warning("%s. The data is dropped", told)
        return {name.encode() for name in names}

    def _check_members(self) -> None:
        """Raises MachineFailed if a mutable record has a retired enum member. Only decoding the record shows that."""
        members = self._own.lacking_members(self._form) if self._form and self.has_effects else []

        def decoded(name: str, value: Any) -> Any:
            self._shapes[name].parts(value, Narrowing({}, {}))
            return value

        try:
            if members:
                self._convert(self._shapes, decoded)
        except (TypeError, ValueError):
            raise MachineFailed(
                f"the stored {self._name} still uses a retired enum member ({', '.join(members)}). Start the class "
                f"that has it, and change those values first {MANUAL}"
            ) from None

    def _begin_form(self, data: bytes, slot: int) -> None:
        """Begins to execute another form of the class, unless another server was faster."""
        number, form, first = DECODE_NEW_FORM(data)
        if number != self._forms_begun + 1:
            return
        known = self._shapes if self.exists else {}
        edition, constants = self._edition, self._constants
        variants, types = ({}, {}) if self._form is None else (self._form.variants, self._form.types)
        if self.exists and form.edition >= Edition.EFFECTS:
            self.changed_form_at = slot
        self._activate(form.version, form, number)
        self.state_version = 0, slot, number  # no ballot has the round 0
        self._tell_journal()
        shapes, journal = self._definition.shapes, self._journal
        new = self._shapes.keys() - known.keys()
        # 1. The values change to the edition of the form.
        if self._edition == Edition.FIRST:
            self._downgrade(new)
        elif edition == Edition.FIRST:
            self._convert(shapes, lambda name, value: shapes[name].upgrade(value))
        # 2. New attributes get the first values of the log, because this server may have newer code. Retired ones get
        # those of the class, as on a server that restores a later snapshot.
        own = self._first_values(new & first.keys(), NEWEST)
        parts = {name: first[name] for name in own if own[name] != first[name]}
        if ended := known.keys() - self._shapes.keys():
            declared = vars(type(self.object)())
            parts |= {name: shapes[name].parts(declared[name]) for name in ended}
        self._convert(parts, lambda name, _: shapes[name].read(parts[name], journal))
        if TIMERS in parts:
            journal.armed = list(vars(self.object)[TIMERS])
        # 3. Collections get the `maxlen` or the default that the class now declares.
        self._convert(
            [name for name in self._shapes if form.variants.get(name) != variants.get(name)],
            lambda name, value: with_variant(form.variants.get(name), shapes[name], value, journal),
        )
        # 4. Values lose retired fields, which a later class could declare again.
        if self.has_effects and any(
            dict(each.fields).keys() - dict(form.types.get(name, each).fields).keys()
            for name, each in types.items()
        ):
            narrowing = self._narrowing or Narrowing({}, {})
            self._convert(
                self._shapes.keys() - {TIMERS, LEASES, "_timers_made"},
                lambda name, value: shapes[name].read(shapes[name].parts(value, narrowing), journal),
            )
        self._caches.end_queries()
        if (edition, constants, variants) != (self._edition, self._constants, form.variants):
            self._seen, self._queries_changed = None, number
        log.info("the servers agree on a class", extra={"class": self._name, "number": number})

    def _convert(self, attributes: Collection[str], convert: Callable[[str, Any], Any]) -> None:
        """Replaces the values of attributes. ``convert`` gets the name and the value."""
        state = vars(self.object)
        state |= {name: convert(name, state[name]) for name in attributes}

    def _downgrade(self, attributes: Collection[str]) -> None:
        self._convert(attributes, lambda name, value: self._shapes[name].downgrade(value, self._journal))

    def _first_values(self, attributes: Iterable[str], edition: int) -> dict[str, list[bytes]]:
        """Returns the encoded values of attributes that no command has changed yet."""
        state, shapes = vars(self.object), self._definition.shapes
        values = {
            name: state[name] if edition else shapes[name].downgrade(state[name], self._journal)
            for name in attributes
        }
        return {name: shapes[name].parts(value, self._narrowing) for name, value in values.items()}

    def announcements(
        self, versions: Mapping[int, int], others: Callable[[], Mapping[int, Collection[int | None]]]
    ) -> Sequence[Timeout]:
        """See FormedStateMachine."""
        return [self.announcement(VERSION, versions[VERSION], others)]

    def announcement(
        self,
        timer: int,
        version: int,
        others: Callable[[], Mapping[int, Collection[int | None]]],
        *,
        is_alone: bool = True,
    ) -> Timeout:
        """Returns what to put before commands: the version, or the form of this class if all members have it.

        A machine that is alone must work from the beginning. So its first form is that of the first caller, and members
        with another one stop. Beside a store, an object begins to exist when all members have the same form.
        """
        if self.is_deleted or (self.has_effects and not is_alone):
            version = NO_VERSION  # a deposed leader's notice must not create a deleted object again
        if self._is_current or self.is_deleted:
            return Timeout(timer, version)
        hashes = set(others()[timer])
        is_first = not self.exists and NO_FORM not in hashes
        offered = self._own
        agreeing = {offered.number}
        if not self.exists and hashes - {offered.number, NO_FORM, None}:
            # A new object need not wait for the end of a rolling upgrade.
            earlier = [each for each in self._earlier_forms() if each.number in hashes]
            offered, agreeing = [*earlier, offered][0], {*agreeing, *(each.number for each in earlier)}
        if hashes <= agreeing or (is_first and is_alone):
            self._check_members()  # otherwise this form would stop every server, also in each replay
            own = offered.content
            new = own.attributes.keys() - (self._shapes.keys() if self.exists else ())
            first = {
                name: parts
                for name, parts in self._first_values(new, own.edition).items()
                if _size(parts) < FIRST_BYTES_MAX
            }
            return NewForm(timer, FORMED + own.version, ENCODE((self._forms_begun + 1, own, first)))
        return Timeout(timer, NO_VERSION if is_first else version)

    # ---- snapshots -----------------------------------------------------------------------------------------

    def snapshot(self) -> Iterator[bytes]:
        """Returns the state as of this call, in parts."""
        packing, header = self._definition.packing, self._header()
        self.packing_error = ""
        computed: Collection[str] | None = packing.computed
        if self._form is not None:
            computed = self._form.computed and [
                name for name in self._form.computed if name in packing.computed
            ]
        elif packing.since > (self._log_version if self.exists else self.version):
            computed = None
        if packing.only_read or computed is None:
            return self._parts(self._view(), header)
        nothing: dict[str, bytes] = {}
        header["left_out"] = self._unless_wrong(
            nothing, self._with_constants(packing.leave_out), self.object, self._shapes, computed
        )
        return self._parts(self._view(), header, lambda part: self._unless_wrong(part, packing.pack, part))

    def _header(self) -> dict[str, Any]:
        journal = self._journal
        header: dict[str, Any] = {
            "version": self._log_version,
            "time_ms": journal.time_ms,
            "checksum": journal.checksum,
        }
        if self._has_strict_notice:
            header["strict"] = True
        if self.has_effects:
            header |= {
                "state_version": self.state_version,
                "parts": [*self.parts],
                "lacking": sorted(self._lacking),
            }
        if self._form is None:
            return header
        return header | {
            "version": FORMED + self._log_version,
            "form": self._form,
            "number": self._forms_begun,
        }

    def _unless_wrong(self, automatic: T, pack: Callable[..., T], *arguments: Any) -> T:
        """Returns the result of ``pack``, or ``automatic`` if the author of the class has made a mistake."""
        try:
            return pack(*arguments)
        except PackingFailed as error:
            if not self.packing_error:
                log.error("%s. The snapshot has the automatic form", error)
            self.packing_error = str(error)
            return automatic

    def _view(self) -> View:
        state, narrowing = vars(self.object), self._narrowing
        return self._journal.view(
            {name: encodable(state[name], shape, narrowing) for name, shape in self._shapes.items()}
        )

    def _parts(
        self, view: View, header: dict[str, Any], pack: Callable[[bytes], bytes] = bytes
    ) -> Iterator[bytes]:
        yield framed(ENCODE(header | {"attributes": list(view.fields)}))
        for name, value in view.fields.items():
            is_left_out = name in header.get("left_out", ())
            for part in [LEFT_OUT] if is_left_out else map(pack, encoded(value, view)):
                yield framed(part)
                yield b""  # lets the server do other work
            yield framed(b"")

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replaces the state. Attributes that the snapshot does not have get their first values.

        Raises MachineFailed if the snapshot is damaged, or if its types are not those of the class.
        """
        restored = type(self.object)()
        store_loans(vars(restored), self._definition.shapes)
        try:
            without_filling(partial(self._read, unframed(chunks), restored))
        except PackingFailed as error:
            raise MachineFailed(
                f"{error}. If the class has changed, first start this server with the earlier code and only_read=True "
                "(docs/build/objects.md, Smaller snapshots)"
            ) from None
        except (TypeError, ValueError, LookupError, RecursionError) as error:
            raise self._other_state(error) from None
        self._replace(restored)
        self._check_timers(self._timer_calls())
        self._check_members()

    def _timer_calls(self) -> Iterable[bytes]:
        return [scheduled.call for scheduled in vars(self.object)[TIMERS].values()]

    def _other_state(self, error: Exception) -> MachineFailed:
        return MachineFailed(
            f"the snapshot does not have the state of this {self._name}: {type(error).__name__}: {str(error)[:200]}"
        )

    def _read(self, parts: Iterator[bytes], restored: Replicated) -> None:
        """Reads all parts into a new object."""
        packing, state = self._definition.packing, vars(restored)
        journal: Journal = state["_journal"]
        header: dict[str, Any] = msgspec.msgpack.decode(next(parts, b""), type=dict[str, Any])
        if "form" in header:
            form = msgspec.convert(header["form"], Form)
            self._activate(form.version, form, int(header["number"]))
        else:
            self._activate(int(header["version"]))
        self._has_strict_notice = "strict" in header
        if self._form is None:
            self._check_lacking(set(header["attributes"]) - self._shapes.keys())
        elif self.has_effects:
            self.state_version = msgspec.convert(header["state_version"], StateVersion)
            self.parts = msgspec.convert(header["parts"], list[EffectPart])
            if dropped := set(header["lacking"]) - self._lacking:
                raise MachineFailed(
                    f"the snapshot is of a server that has retired {min(dropped).decode()} of {self._name} and dropped "
                    f"its data. Finish that deployment on all servers {MANUAL}"
                )
        journal.narrowing, journal.edition, shapes = self._narrowing, self._edition, self._shapes
        left_out: dict[str, bytes] = dict(header.get("left_out", {}))
        for name in shapes.keys() - header["attributes"] if self._edition == Edition.FIRST else ():
            state[name] = shapes[name].downgrade(state[name], journal)
        for name in header["attributes"]:
            content = iter(partial(next, parts, b""), b"")
            if name in shapes and name not in left_out:
                state[name] = shapes[name].read(map(packing.unpack, content), journal)
            for _ in content:
                pass
        for _ in parts:
            pass
        journal.time_ms, journal.checksum = header["time_ms"], header["checksum"]
        journal.armed = list(state["_timers"])
        journal.lock()
        compute = self._with_constants(packing.compute)
        state |= {
            name: shapes[name].read(compute(name, shapes[name], restored, expected), journal)
            for name, expected in left_out.items()
            if name in shapes
        }

    def size(self) -> tuple[int, int]:
        """Returns the number of objects, and an estimate of their memory in bytes."""
        return 1, sum(estimated_bytes(vars(self.object)[name]) for name in self._shapes)

    def digest(self) -> bytes:
        """Returns a hash of the state, 16 bytes."""
        digest = blake2b(digest_size=16)
        for part in self._parts(self._view(), {}):
            digest.update(part)
        return digest.digest()

    def running_digest(self) -> bytes:
        """Returns a hash of the answers and of the values that were stored since the last call."""
        checksum, self._journal.checksum = self._journal.checksum, 0
        return checksum.to_bytes(4, "big")


def _name_in(call: bytes) -> bytes:
    return call.partition(b"\0")[0]


def _attributes_in(patches: Iterable[Patch]) -> Iterable[Any]:
    return chain.from_iterable(patch.path[:1] or [key for _, key, _ in patch.steps] for patch in patches)


def _without(attributes: Collection[bytes], patches: Iterable[Patch]) -> list[Patch]:
    return [
        patch if patch.path else Patch([], [step for step in patch.steps if step[1] not in attributes])
        for patch in patches
        if not patch.path or patch.path[0] not in attributes
    ]


def _size(parts: Iterable[bytes]) -> int:
    return sum(map(len, parts))


def _in_ms(moment: datetime) -> int:
    """Returns the first millisecond since 1970 that is not before a moment."""
    return -((EPOCH - moment) // timedelta(milliseconds=1))


def framed(part: bytes) -> bytes:
    return len(part).to_bytes(LENGTH_BYTES, "big") + part


def unframed(chunks: Iterable[bytes]) -> Iterator[bytes]:
    waiting = b""
    for chunk in chunks:
        waiting += chunk
        at = 0
        while len(waiting) >= (start := at + LENGTH_BYTES):
            end = start + int.from_bytes(waiting[at:start], "big")
            if end > len(waiting):
                break
            yield waiting[start:end]
            at = end
        waiting = waiting[at:]
