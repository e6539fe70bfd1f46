"""A state machine that runs the methods of a replicated object."""

import logging
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from copy import copy
from datetime import UTC, datetime, timedelta
from decimal import getcontext
from functools import partial
from hashlib import blake2b
from itertools import count, repeat
from sys import getrecursionlimit
from traceback import walk_tb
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
    NewForm,
    OneShot,
    Position,
    Timeout,
    Timer,
)
from paxos_rsm.objects.analysis.determinism import object_to_differences
from paxos_rsm.objects.analysis.forms import Form, own_form
from paxos_rsm.objects.analysis.unlike_python import object_to_unlike_python
from paxos_rsm.objects.analysis.used_code import used_code
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.json_calls import ENCODE_CALL, encoded_call
from paxos_rsm.objects.machine.caches import Caches
from paxos_rsm.objects.machine.decimals import with_context
from paxos_rsm.objects.methods import WANTS_DETAILS, CallRefused, Method, Outcome, refusal
from paxos_rsm.objects.packing import LEFT_OUT, PackingFailed
from paxos_rsm.objects.replicated import Replicated, Scheduled
from paxos_rsm.objects.state.advice import advice_in
from paxos_rsm.objects.state.constants import with_constants
from paxos_rsm.objects.state.containers import ENCODE
from paxos_rsm.objects.state.editions import NEWEST, RELEASED, Edition
from paxos_rsm.objects.state.effects import DECODE_EFFECT, Effect, PatchWriter, apply_patches
from paxos_rsm.objects.state.journal import READ_ONLY, Journal, View
from paxos_rsm.objects.state.loans import store_loans, with_loans
from paxos_rsm.objects.state.nondeterministic_exceptions import (
    CONCERNS_SERVER,
    fatal_in,
    is_plain,
    may_be_accident,
    noticing,
)
from paxos_rsm.objects.state.shapes import encodable, encoded, with_variant
from paxos_rsm.objects.state.sizes import estimated_bytes
from paxos_rsm.objects.state.stack import CALLS_MAX, LARGE, USUAL, counted
from paxos_rsm.objects.state.value_caches import without_filling

EPOCH = datetime.fromtimestamp(0, UTC)
LENGTH_BYTES = 4
LEASES, TIMERS = "_Replicated__leases", "_timers"
WITHOUT_VALUES = int(Outcome.REFUSED)
"""From this outcome on, answers are error messages, which depend on the versions of packages."""

REMEDY = (
    "Install the class that the other servers have. To change a command, keep its earlier form beside the new one; to "
    "remove something, declare it as Retired first; to change a constant of a module, first make it a class constant "
    "with the same value (docs/build/changing-a-class.md). If the new code only "
    "looks different and does the same, delete the file `machine` in the data directory of this server"
)
FORMED = 1 << 31
"""Added to the version in log and snapshots that have a form. Servers that know no forms refuse such a version."""
STRICT = 1 << 30
"""Stands for a version in the notice that begins the strict rules."""
FIRST_VERSION = 1
"""The version of a class, and of each of its methods, unless ``since`` says otherwise."""
FIRST_BYTES_MAX = 64 * 1024
"""Largest first value of an attribute in the log. For a larger one, each server takes the value in its class."""
DECODE_NEW_FORM = msgspec.msgpack.Decoder(tuple[int, Form, dict[str, list[bytes]]]).decode
"""The number of the form, the form, and the first values of its attributes."""

T = TypeVar("T")

log = logging.getLogger(__name__)


class ObjectMachine:
    """Implements CheckedStateMachine, ClockStateMachine, FormedStateMachine and ObservableStateMachine.

    The log says which form of the class counts (``forms.py``). This machine does what all servers can do that have this
    form: it refuses other commands, and its state has no other attributes and fields. base.py has an example.

    No result depends on the process. A call first runs in place. If its outcome may be an accident
    (``nondeterministic_exceptions.py``), its changes are undone, and it is repeated on another stack (``stack.py``).
    The *strict rules* change results, so they begin through the log: fixed limits for the depth of calls and values
    (``nesting.py``), and empty caches for each command (``caches.py``). Earlier commands have Python's limits, as in
    the releases that executed them.

    A snapshot is a sequence of parts, each after its length: the header, then for each attribute its elements
    in lists, and an empty part. The header is a map, so that later versions can add to it.
    """

    def __init__(self, replicated: Replicated) -> None:
        self._definition = definition_of(type(replicated))
        self._name = self._definition.name
        object_to_differences(self._definition)
        object_to_unlike_python(self._definition)
        self.objections = self._definition.objections
        code = used_code(self._definition)
        self._catching, self._setting_limit = code.catching, code.setting_limit
        self._caches = Caches(replicated, code)
        self._decimal_context = getcontext().copy() if code.has_decimals else None
        self._has_strict_notice = False
        self._queries_changed = 0
        """The last form that may have changed the results of queries, so that those that wait are repeated."""
        self.version = self._definition.version
        self.versions = {VERSION: self.version}
        self._own = own_form(self._definition)
        self.accepts_changes = False
        """Whether the operator says that changed commands do the same as before."""
        self.changed = ""
        """Why this class cannot continue a state of which the log does not say the form. Empty: it can."""
        self.withheld: Collection[str] = ()
        """New commands of this class. They are refused while the log does not say the form: others may lack them."""
        self._activate(NO_VERSION)
        self._reported: set[tuple[str, str]] = set()
        self.packing_error = ""
        """Why the last snapshot does not have the form that the class declares."""
        self._take(replicated)
        self._journal.checksum = 0  # ignores initial values: a newer class may have more
        self.forms = {VERSION: self._own.number}

    def _guarded(self, method: Method) -> Method:
        """Returns a method as this server executes it."""
        made = method.narrowed(self._narrowing) if self._narrowing and method.is_command else copy(method)
        made.needs_own_stack = method.name in self._setting_limit
        if self._definition.has_records:
            made.run = with_loans(made.run, self._definition.shapes, is_command=method.is_command)
        if method.is_command and method.name in self._catching:
            made.run = noticing(made.run, has_caches=self._caches.exist)
        if self._caches.exist:
            made.run = (self._caches.command if method.is_command else self._caches.query)(made.run)
        if self._decimal_context is not None:
            made.run = with_context(made.run, self._decimal_context, is_command=method.is_command)
        made.run = self._with_constants(made.run)
        return made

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
        self._journal.is_strict = self._is_strict
        self._journal.edition = self._edition
        self._journal.sizes = {} if self._form is None else self._form.sizes()

    @property
    def _is_strict(self) -> bool:
        """Whether the strict rules hold. They also do for a machine without notices, which has no other servers."""
        return self._has_strict_notice or not self.exists

    # ---- calls ---------------------------------------------------------------------------------------------

    def apply(self, command: bytes, at: Position) -> bytes:
        """Executes a command of the object. If it raises, the state is as before, and the answer says so."""
        return self.apply_batch([command], at)[0]

    def apply_batch(self, commands: Sequence[bytes], at: Position) -> list[bytes]:
        """Executes several commands, which is cheaper."""
        if len(commands) == 1:
            return self._execute(commands, ((at.slot, at.index),), self._for_clients)
        arguments = commands, zip(repeat(at.slot), count(at.index)), self._for_clients
        if self._journal.is_strict and getrecursionlimit() > CALLS_MAX:
            return LARGE.run(self._execute, *arguments)  # changes the thread once instead of for each command
        return self._execute(*arguments)

    def encode_result(self, result: bytes) -> bytes:
        """Returns an answer, which is encoded already."""
        return result

    def _execute(
        self,
        commands: Iterable[bytes],
        positions: Iterable[tuple[int, ...]],
        methods: Mapping[bytes, Method],
    ) -> list[bytes]:
        """Executes commands, each at its position in the log."""
        journal, begin, replicated = self._journal, self._journal.begin_from_log, self.object
        answers, error, uses, is_limit_low = [], None, -1, False
        for command, position in zip(commands, positions):  # noqa: B905  # the keyword is slow
            name, _, arguments = command.partition(b"\0")
            method = methods.get(name)
            if method is None:
                answers.append(self._not_callable(name))
                continue
            journal.at = position
            mark, checksum = begin(), journal.checksum
            answer = b""
            # Under a higher limit, a command could go deeper in place than on other servers.
            if uses != LARGE.uses:
                uses = LARGE.uses
                is_limit_low = not uses % 2 and getrecursionlimit() <= CALLS_MAX
            if is_limit_low and not method.needs_own_stack:
                try:
                    answer = method.run(replicated, arguments)
                    if journal.unsettled and self._form is not None:
                        journal.given.check()  # Without a form, some servers may have an earlier release.
                except BaseException as caught:
                    answer, error = b"", caught
            if not answer or uses != LARGE.uses:
                answer = self._conclude(method, arguments, mark, checksum, error, uses == LARGE.uses)
                error = None  # its traceback refers to this frame
            elif journal.unsettled:
                journal.end(mark)
            elif mark < 0:
                journal.changes = READ_ONLY  # as `end` does, but faster
            journal.checksum = crc32(answer if answer[0] < WITHOUT_VALUES else answer[:1], journal.checksum)
            answers.append(answer)
        return answers

    def _conclude(
        self,
        method: Method,
        arguments: bytes,
        mark: int,
        checksum: int,
        error: BaseException | None,
        is_sure: bool,
    ) -> bytes:
        """Undoes a command that has no valid answer in place. Returns the answer that every server gives.

        ``is_sure``: whether Python's limit has stayed the same meanwhile.
        """
        journal = self._journal
        is_own = error is not None and is_plain(error, method.written)
        if error is not None and not is_own:
            if fatal := fatal_in(error):
                with suppress(Exception):  # a change may be half done; the server stops anyway
                    journal.end(mark, undo=True)
                raise fatal
            is_own = not may_be_accident(error)
        journal.end(mark, undo=True)
        journal.checksum = checksum
        if error is not None and is_own and is_sure:
            return self._answer(method, arguments, error)
        journal.rewind_random()
        stack = LARGE if journal.is_strict else USUAL
        return self._repeated(method, arguments, error, stack.run(self._repeat, method, arguments))

    def _repeat(self, method: Method, arguments: bytes) -> bytes | BaseException:
        """Executes a command on another stack. Returns its answer, or its exception."""
        journal = self._journal
        mark, checksum = journal.begin_from_log(), journal.checksum
        try:
            if journal.is_strict:
                answer = counted(method.run, self.object, arguments)
            else:
                answer = method.run(self.object, arguments)
            if self._form is not None:
                journal.given.check()
        except BaseException as error:
            journal.end(mark, undo=True)
            journal.checksum = checksum
            return error
        journal.end(mark)
        return answer

    def _repeated(
        self, method: Method, arguments: bytes, first: BaseException | None, outcome: bytes | BaseException
    ) -> bytes:
        """Returns the answer for the outcome of a repetition. ``first`` is the exception of the call in place."""
        if isinstance(outcome, CONCERNS_SERVER):
            raise outcome
        if not isinstance(first, Exception | None) and type(outcome) is not type(first):
            raise first  # of a signal handler, for example SystemExit
        return outcome if isinstance(outcome, bytes) else self._answer(method, arguments, outcome)

    def _not_callable(self, name: bytes) -> bytes:
        if name.startswith(b"_"):
            return refusal(f"{self._name}: clients cannot call commands whose names begin with an underscore")
        if self._form is not None and name.decode(errors="replace") in self._form.retired:
            return refusal(f"{self._name}.{name.decode()} is retired")
        # A server that has a newer class refuses the command, too, so that all servers give the same answer.
        return self._unknown(name, "not all servers have the command")

    def query(self, request: bytes) -> bytes:
        """Executes a query of the object. If it begins with "?", the answer stays empty until the result is true."""
        waits = request.startswith(b"?")
        name, _, arguments = (request[1:] if waits else request).partition(b"\0")
        method = self._queries.get(name)
        if method is None:
            if request.startswith(ENCODE_CALL):
                return encoded_call(self._definition, request[1:])
            return self._unknown(name, "this server does not have the query")
        try:
            if not waits:
                return method.run(self.object, arguments)  # faster without the keyword
            return method.run(self.object, arguments, waits=True)
        except BaseException as caught:
            if is_plain(caught, method.written):
                return self._answer(method, arguments, caught)
            error = caught
        if fatal := fatal_in(error):
            raise fatal
        if not may_be_accident(error):
            return self._answer(method, arguments, error)
        run = partial(method.run, self.object, arguments, waits=waits)
        return self._repeated(method, arguments, error, LARGE.run(_outcome_of, run))

    def _unknown(self, name: bytes, what: str) -> bytes:
        shown = name[:100].decode(errors="replace")
        return refusal(f"{what} {shown!r} of {self._name}; install the class of the caller")

    def _answer(self, method: Method, arguments: bytes, error: BaseException) -> bytes:
        if isinstance(error, CallRefused):
            return refusal(f"{method.title}: {error}")
        if not method.declares(error):
            # Not the message, which may contain values.
            frames = [(frame.f_code.co_filename, line) for frame, line in walk_tb(error.__traceback__)]
            files = {each.written.__code__.co_filename for each in self._definition.methods.values()}
            own = [each for each in frames if each[0] in files] or frames
            where = f"{own[-1][0]}:{own[-1][1]}"
            if (where, type(error).__name__) not in self._reported:
                self._reported.add((where, type(error).__name__))
                # The place is also in the text, because tests and simulations show no fields.
                told = advice_in(error)
                log.error(
                    f"a method raised {type(error).__name__} at {where} without declaring it; its changes were undone"
                    f"{'. ' * bool(told)}{told}",
                    extra={
                        "method": f"{self._name}.{method.name}",
                        "error": type(error).__name__,
                        "at": where,
                    },
                )
        in_detail = self._edition >= Edition.PLAIN_PYTHON and arguments.startswith(WANTS_DETAILS)
        return method.raised(error, self._journal.is_strict, in_detail)

    @property
    def has_form(self) -> bool:
        """Whether the log says the form of the class."""
        return self._form is not None

    def is_own_form(self, number: int) -> bool:
        """Whether a hash of a form is that of this class, in any edition."""
        return any(own_form(self._definition, edition).number == number for edition in RELEASED)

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

    def run_round(self, calls: Iterable[bytes | Timeout], seed: int) -> list[Effect]:
        """Returns the effects of calls and timeouts, each on the state after the previous one. Changes nothing.

        This is the work of the executor. ``seed`` decides the numbers of ``self.random``.
        """
        mark = self.begin()
        try:
            return [self.record(call, Position(seed, index)) for index, call in enumerate(calls)]
        finally:
            self.end(mark, undo=True)

    def record(self, call: bytes | Timeout, seed: Position) -> Effect:
        """Executes a call or the timeout of a timer, and returns its effect. Needs :meth:`begin` and :meth:`end`."""
        self._journal.begin_notes()
        try:
            if isinstance(call, bytes):
                return self._effect(self.apply(call, seed))
            if self.is_armed(call.timer):  # the clock and forms are no effects
                self.time_out([call], seed)
            return self._effect(b"")
        finally:
            self._journal.notes = None

    def _effect(self, answer: bytes) -> Effect:
        patches = PatchWriter(vars(self.object), self._definition.shapes).patches()
        return Effect(answer, patches, self._journal.armed.copy())

    def apply_effect(self, data: bytes, at: Position) -> bytes:
        """Applies an encoded effect to the state in which it was recorded, and returns its answer. Runs no command."""
        journal, effect = self._journal, DECODE_EFFECT(data)
        journal.at, journal.checksum = (at.slot, at.index), crc32(data, journal.checksum)
        mark = journal.begin_from_log()
        self._patch(effect)
        journal.end(mark)
        journal.armed += effect.armed
        return effect.answer

    def _patch(self, effect: Effect) -> None:
        apply_patches(vars(self.object), self._definition.shapes, effect.patches)
        self._caches.clear(self.object)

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
                self._begin_form(timeout.form)
            elif timeout == (VERSION, STRICT):
                self._begin_strict()
            elif timer == VERSION:
                if self._form is None:
                    is_new = not self.exists
                    self._activate(max(self._log_version, armed, FIRST_VERSION))
                    self._tell_journal()
                    if is_new:
                        self._downgrade(self._shapes)
            elif self.is_armed(timer) and armed == self._arming(timer) and not self._is_early(timer):
                call = self._end_timer(timer)
                self._check_timers([call])
                self._execute([call], [(at.slot, at.index, timer)], self._commands)

    def _begin_strict(self) -> None:
        if self.exists and not self._has_strict_notice:  # only an object that exists is in snapshots
            self._has_strict_notice = True
            self._tell_journal()
            self._caches.clear(self.object)

    def strict_notices(self, timer: int = VERSION) -> Sequence[BeginStrict]:
        """See StrictStateMachine."""
        return () if self._has_strict_notice else (BeginStrict(timer, STRICT),)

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
        """Reports timers that call a command which the class does not have, or raises MachineFailed."""
        names = {call.partition(b"\0")[0] for call in calls}
        for name in sorted(names - self._commands.keys()):
            told = f"a timer calls {self._name}.{name.decode()}, which this class does not have"
            if not self.accepts_changes and (self._form is None or name.decode() in self._form.commands):
                raise MachineFailed(
                    f"{told}. Keep the command until the timer has run out. If it has another name now, declare it "
                    f"with @command(name={name.decode()!r})"
                )
            log.error("%s. Nothing is executed", told)

    def _activate(self, version: int, form: Form | None = None, forms_begun: int = 0) -> None:
        """Begins to do what all servers with a form can do. Without one, they have at least this version."""
        definition = self._definition
        if form is None:
            edition = NEWEST if version == NO_VERSION else Edition.FIRST
            if version > self.version:
                raise MachineFailed(
                    f"the cluster uses version {version} of {self._name}, and this server has version {self.version}; "
                    "install the newer code on it"
                )
            is_in_log = version != NO_VERSION
            if is_in_log and self.changed:
                raise MachineFailed(self.changed)
            attributes: Collection[str] = definition.shapes
            names = {
                name
                for name, method in definition.calls.items()
                if method.since <= (version if is_in_log else self.version)
                and not (is_in_log and method.since == FIRST_VERSION and name.decode() in self.withheld)
            }
            self._narrowing = None
        else:
            if form.edition > NEWEST:
                raise MachineFailed(
                    f"the cluster runs {self._name} with a newer paxos_rsm; upgrade this server"
                )
            edition = Edition(form.edition)
            if not self.accepts_changes and (wrong := self._own.problems(form)):
                raise MachineFailed(f"{wrong}, compared with the class that the cluster uses. {REMEDY}")
            attributes = form.attributes
            names = {name.encode() for name in form.commands}
            self._narrowing = own_form(definition, edition).narrowing(form)
        self._form = form
        self._edition = edition
        self._constants = {} if form is None else self._own.other_constants(form)
        """The values that the log has for constants, where the class has others."""
        self._queries = {
            name: self._guarded(method) for name, method in definition.calls.items() if not method.is_command
        }
        self._forms_begun = forms_begun
        """Number of forms that the log has begun. A NewForm counts only if it has the next number."""
        self._is_current = form == self._own.content
        self.accepts_changes &= not self._is_current
        self._log_version = version
        """The version that all servers had when the last command was sent. NO_VERSION before the first notice."""
        self._shapes = {name: shape for name, shape in definition.shapes.items() if name in attributes}
        """The attributes that all servers have."""
        commands = {
            name: each for name, each in definition.calls.items() if each.is_command and name in names
        }
        self._commands = {name: self._guarded(each.in_edition(edition)) for name, each in commands.items()}
        retired = () if form is None else form.retired
        self._for_clients = {
            name: method
            for name, method in self._commands.items()
            if not name.startswith(b"_") and name.decode() not in retired
        }

    def _begin_form(self, data: bytes) -> None:
        """Begins to execute another form of the class, unless another server was faster."""
        number, form, first = DECODE_NEW_FORM(data)
        if number != self._forms_begun + 1:
            return
        known = self._shapes if self.exists else {}
        edition, constants = self._edition, self._constants
        variants = {} if self._form is None else self._form.variants
        self._activate(form.version, form, number)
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
        if self._is_current:
            return Timeout(timer, version)
        hashes = set(others()[timer])
        is_first = not self.exists and NO_FORM not in hashes
        offered = self._own
        if not self.exists and (earlier := own_form(self._definition, Edition.FIRST)).number in hashes:
            offered = earlier  # A new object need not wait for the end of a rolling upgrade.
        if hashes <= {self._own.number, offered.number} or (is_first and is_alone):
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
        header = {"version": self._log_version, "time_ms": journal.time_ms, "checksum": journal.checksum}
        if self._has_strict_notice:
            header["strict"] = True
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


def _outcome_of(query: Callable[[], bytes]) -> bytes | BaseException:
    try:
        return counted(query)
    except BaseException as error:
        return error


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
