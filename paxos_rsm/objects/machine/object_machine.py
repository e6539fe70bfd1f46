"""The state machine of a replicated object. The leader *computes* the effect of a call, and all servers *apply* it.

A *form* is the types and constants of a class, on which all servers must agree.
"""

import json
import logging
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from itertools import chain, count, pairwise, repeat
from typing import Any
from zlib import crc32

import msgspec

from paxos_rsm.machines.base import CLOCK, VERSION, Caller, NewForm, OneShot, Position, Timeout, Timer
from paxos_rsm.machines.effects import StateVersion, Work
from paxos_rsm.machines.jumping import JumpingStateMachine
from paxos_rsm.objects.codec.node import NotAgreed
from paxos_rsm.objects.codec.scalars import MissingZone
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.json_state import LEASES, TIMERS, TIMERS_MADE, state_to_json
from paxos_rsm.objects.machine.calls import WITHOUT_VALUES, failure
from paxos_rsm.objects.machine.executor import SHARED, Job, JobKind, as_exception
from paxos_rsm.objects.machine.form_notices import DECODE_NEW_FORM, next_notice
from paxos_rsm.objects.machine.local_class import LocalClass
from paxos_rsm.objects.machine.operations import (
    DELETE,
    DUMP,
    LOAD,
    OPERATION,
    collected,
    document_in,
    replace_state,
)
from paxos_rsm.objects.machine.rounds import DECODE_PART, PART, EffectPart, RunsRounds, join
from paxos_rsm.objects.machine.snapshots import ObjectSnapshots
from paxos_rsm.objects.machine.stored_object import StoredObject
from paxos_rsm.objects.methods import RETURNED, Outcome, refusal
from paxos_rsm.objects.replicated import Replicated, Scheduled
from paxos_rsm.objects.state.containers import ENCODE
from paxos_rsm.objects.state.effects import DECODE_EFFECT, Effect, Patch, PatchWriter, apply_patches
from paxos_rsm.store.revision_jumps import revision_after_jump

EPOCH = datetime.fromtimestamp(0, UTC)
MISSING = "that object does not exist"
DECODE_CONDITIONAL = msgspec.msgpack.Decoder(tuple[StateVersion, int, StateVersion, bytes]).decode
"""An effect in the log: the version and the time from which it was computed, the version after it, and the Effect."""
RETRY_DELAYS_MS = (5_001, 60_001, 600_001, 1_800_001)
"""Milliseconds before each retry of a failed timer. The last one repeats.

The state has no count of failures, so a timer's delay stands for it. The odd millisecond sets it apart from usual ones.
"""

log = logging.getLogger(__name__)


class ObjectMachine(RunsRounds, JumpingStateMachine):
    """The state machine of one replicated object.

    Users' commands need not be deterministic, so only the leader runs them. :meth:`compute` turns a call into an
    effect, and the executor then undoes its changes. Once the effect is decided, every server applies it with
    :meth:`apply_if_fresh`. In logs of earlier releases, which have no effects, every server runs the commands.

    Invariants:

    1. An effect applies only to the state version and the time from which it was computed. Otherwise it is *stale*, and
       changes nothing.
    2. An effect changes only attributes and fields that the logged form has.
    3. An object is never left with part of an effect. If an effect does not fit, the object is quarantined or the
       server stops (:meth:`_stops_server`).
    """

    objects: "Mapping[str, ObjectMachine]"
    name: str
    """The name in ``--object``. Empty for the object of ``--machine``."""
    _stored_class = StoredObject
    _snapshots_class = ObjectSnapshots

    def __init__(self, replicated: Replicated) -> None:
        super().__init__({"": self})
        self.object = replicated
        """The object on which calls run."""
        self.local = LocalClass(definition_of(type(replicated)))
        self.stored = self._stored_class(replicated, self.local)
        self._snapshots = self._snapshots_class(self.stored)
        self.objections = self.local.definition.objections
        self.version = self.local.definition.version
        self.versions = {VERSION: self.version}
        self.forms = {VERSION: self.local.form.number}
        self.changed_form_at = 0
        """The last slot in which this server has replaced one form by another, or has deleted the object."""
        self._seen: tuple[int, ...] | None = None
        """The last command at the last call of :meth:`has_changed`. None: the state is new."""
        self._queries_changed = 0
        """The last form that may have changed the results of queries, so that those that wait are repeated."""
        self._upload: list[bytes] = []
        """The parts of the last load that this server has received as the leader."""
        self._pending_reported: set[str] = set()
        self._later_answers: Iterator[bytes] = iter(())
        """The remaining answers in the last applied effect. Each following SHARED call of its frame takes one."""

    @property
    def exists(self) -> bool:
        """Whether the log says that all members have the class."""
        return self.stored.form.exists

    @property
    def has_effects(self) -> bool:
        """Whether the log has the effects of this object's commands."""
        return self.stored.form.has_effects

    @property
    def is_deleted(self) -> bool:
        return self.stored.is_deleted

    @property
    def quarantined(self) -> Mapping[str, int]:
        """The slot from which each object is quarantined, by its name in the folder, or under an empty name."""
        return self.stored.quarantine.slots

    @property
    def timers_made(self) -> int:
        """An upper bound of the IDs of all timers and leases."""
        made: int = vars(self.object)[TIMERS_MADE]
        return made

    @property
    def parts(self) -> list[EffectPart]:
        """The parts of a large effect or form that the log has delivered so far, until the last one arrives."""
        return self.stored.parts

    # ---- calls ---------------------------------------------------------------------------------------------

    def apply(self, command: bytes, at: Position) -> bytes:
        """Executes a command of the object. If it raises, the state is as before, and the answer says so."""
        return self.apply_batch([command], at)[0]

    def apply_batch(self, commands: Sequence[bytes], at: Position) -> list[bytes]:
        """Executes several commands, faster than one at a time."""
        return self.stored.calls.execute(self.object, commands, zip(repeat(at.slot), count(at.index)))

    def encode_result(self, result: bytes) -> bytes:
        """Returns an answer, which is encoded already."""
        return result

    def query(self, request: bytes) -> bytes:
        """Executes a query of the object. If it begins with "?", the answer stays empty until the result is true."""
        if request == DUMP:
            return self._dump("")
        return self._query("", request)

    def _query(self, name: str, request: bytes) -> bytes:
        """Runs a query on ``self.object``, unless it is quarantined. ``name`` is its name in a folder, or empty."""
        if name in self.stored.quarantine.slots:
            return self._quarantine_failure(name)
        self.stored.calls.object_name = self.name + name
        with self.executor.around_query:
            return self.stored.calls.query(self.object, request, self.executor.limit_query)

    def begin(self) -> int:
        """Begins a transaction of several calls. Returns its mark for :meth:`end`."""
        return self.stored.journal.begin_from_log()

    def end(self, mark: int, *, undo: bool) -> None:
        """Ends a transaction. With ``undo``, the state is as it was at its beginning."""
        self.stored.journal.end(mark, undo=undo)

    def has_changed(self) -> bool:
        """Whether a command was executed since the last call."""
        seen, self._seen = self._seen, self.stored.journal.at
        return seen != self._seen

    def part_of(self, _request: bytes) -> object:
        """Returns a value that changes whenever waiting queries must run again (see DividedStateMachine)."""
        return self.stored.journal, self.stored.journal.at, self._queries_changed

    # ---- effects -------------------------------------------------------------------------------------------

    def needs_effect(self, work: bytes | Timeout) -> bool:
        """Whether work must go to the executor. All commands must, because effects may be switched on meanwhile."""
        return isinstance(work, bytes) or (work.timer > 0 and not self.stored.rules.replays_commands)

    def _jobs_of(self, work: Sequence[Work]) -> Iterator[Job | None]:
        """Yields the executor's job, or None, for each item. Deleting the only object of a cluster is made to fail."""
        for each in work:
            job = self.job_of(each.item)
            if job is not None and each.item == DELETE:
                job.stopped = "is not possible with --machine; load a dump into a new cluster"
            yield job

    def job_of(self, call: bytes | Timeout) -> Job | None:
        """Returns the executor's job for a call or timeout, or None if the log has no effects yet.

        The last part of an uploaded dump becomes the whole dump.
        """
        if not self.stored.form.has_effects:
            return None
        if isinstance(call, bytes) and (rest := self._split_name(call)[1]).startswith(OPERATION):
            kind = JobKind.LOAD if rest.startswith(LOAD) else JobKind.BOOKKEEPING
            return Job([(self.name, call.removesuffix(rest) + collected(rest, self._upload))], kind=kind)
        return Job([(self.name, call)])

    def apply_effects(
        self, _caller: Caller | None, commands: Sequence[bytes], effects: Sequence[bytes], at: Position
    ) -> list[bytes]:
        """Returns the answers to commands, up to the first stale effect. An old log runs the commands instead."""
        if self.stored.rules.replays_commands:
            return self.apply_batch(commands, at)
        answers = []
        for index, effect in enumerate(effects[: len(commands)], at.index):
            if (answer := self.apply_if_fresh(self._whole(effect), Position(at.slot, index))) is None:
                break
            answers.append(answer)
        return answers

    def apply_timeouts(self, _timeouts: Sequence[Timeout], effects: Sequence[bytes], at: Position) -> bool:
        """Applies the effects of timers. Returns whether none of them was stale."""
        return None not in [self.apply_if_fresh(self._whole(each), at) for each in effects]

    def apply_if_fresh(self, conditional: bytes, at: Position) -> bytes | None:
        """Applies a logged effect if it was computed from the current state version and time. Returns its answer.

        Returns None, and changes nothing, if the effect is stale or missing.
        """
        if conditional == SHARED:
            return next(self._later_answers, None)
        stored = self.stored
        if not (conditional and stored.form.has_effects):
            return None
        base, time_ms, version, effect = DECODE_CONDITIONAL(conditional)
        if base != stored.state_version or time_ms != stored.journal.time_ms:
            return None
        mark = self.begin()
        answer = self.apply_effect(effect, at)
        if stored.form.exists:
            stored.journal.assign(stored, "state_version", version)
            if stored.uncopied is not None:
                stored.journal.record(stored.uncopied.pop)  # its transaction may still fail
                stored.uncopied.append(conditional)
            stored.journal.end(mark)
        return answer

    def follow(self, conditionals: Iterable[bytes]) -> None:
        """Brings the executor's copy up to date with effects that the server has applied.

        The copy does not see the log, so it takes the time from each effect. It never starts timers.
        """
        for conditional in conditionals:
            _, self.stored.journal.time_ms, _, _ = DECODE_CONDITIONAL(conditional)
            self.apply_if_fresh(conditional, Position(0, 0))
        self.stored.journal.armed = []

    def compute(
        self, call: bytes | Timeout, version: StateVersion, time_ms: int, seed: Position, stopped: str
    ) -> tuple[bytes, int]:
        """Runs a call or a timer at the cluster time ``time_ms``. Returns its effect for the log, and its Outcome.

        The changes stay in place until the caller undoes the round. ``version`` is the state version after the effect.
        See :meth:`record` for ``seed`` and ``stopped``.

        A call that needs something that other servers lack gets a refusal as its answer. A timer that cannot run, or is
        not due, gets an empty effect.
        """
        stored = self.stored
        journal, base = stored.journal, stored.state_version
        journal.assign(journal, "time_ms", time_ms)
        if not isinstance(call, bytes) and not self._is_due(call):
            return b"", Outcome.RETURNED
        name = self._name_of(call)
        if name in stored.quarantine.slots and not isinstance(call, bytes):
            return b"", Outcome.REFUSED
        stored.calls.object_name = self.name + name
        mark = self.begin()
        try:
            if isinstance(call, bytes) and not stopped and self._split_name(call)[1].startswith(OPERATION):
                effect = self._run_operation(*self._split_name(call))
            elif name in stored.quarantine.slots and not stopped:
                effect = Effect(self._quarantine_failure(name), [], [])
            else:
                effect = self.record(call, seed, stopped)
            if stored.form.not_agreed and (
                unknown := stored.form.not_agreed & _attributes_changed_by(effect)
            ):
                attribute = f"{self.local.name}.{min(unknown).decode()}"
                raise NotAgreed(f"{attribute} is retired, or not all servers have it yet")
        except NotAgreed as error:
            self.end(mark, undo=True)
            if not isinstance(call, bytes):
                if str(error) not in self._pending_reported:
                    self._pending_reported.add(str(error))
                    log.error(
                        "a timer cannot run, and stays pending: %s", error, extra=stored.calls.log_fields
                    )
                return b"", Outcome.REFUSED
            effect = Effect(refusal(f"{self.title_of(call)}: {error}"), [], [])
        journal.assign(stored, "state_version", version)
        return ENCODE((base, time_ms, version, effect.encoded())), effect.answer[0]

    def can_batch(self, call: bytes | Timeout) -> bool:
        """Whether :meth:`compute_batch` can run a call. During a deployment, calls run one at a time."""
        stored = self.stored
        is_agreed = (
            not stored.rules.is_narrowed and not stored.form.not_agreed and not stored.quarantine.slots
        )
        return is_agreed and isinstance(call, bytes) and not call.startswith(OPERATION)

    def compute_batch(
        self, calls: Iterable[bytes], version: StateVersion, time_ms: int, seed: Position
    ) -> tuple[bytes, list[bytes]]:
        """Runs several calls at ``time_ms``. Returns one encoded effect for all of them, and their answers."""
        stored = self.stored
        journal, base = stored.journal, stored.state_version
        journal.assign(journal, "time_ms", time_ms)
        journal.begin_notes()
        stored.calls.object_name = self.name

        def without_caches() -> Iterator[bytes]:
            for call in calls:
                yield call
                stored.caches.clear(self.object)

        try:
            seeds = zip(repeat(seed.slot), count(seed.index))
            answers = stored.calls.execute(self.object, without_caches(), seeds)
            effect = self._effect(answers[0])
        finally:
            journal.notes = None
            stored.caches.clear(self.object)
        effect.later_answers = answers[1:]
        journal.assign(stored, "state_version", version)
        return ENCODE((base, time_ms, version, effect.encoded())), answers

    def record(self, call: bytes | Timeout, seed: Position, stopped: str = "") -> Effect:
        """Executes a call or the timeout of a timer, and returns its effect. Needs :meth:`begin` and :meth:`end`.

        ``seed`` decides the numbers of ``self.random``. With ``stopped``, the call fails for that reason instead.
        Raises NotAgreed if the servers cannot execute it in their present form.
        """
        if stopped:
            prefix = "" if isinstance(call, bytes) else "a timer failed: "
            log.error("%s%s %s", prefix, self.title_of(call), stopped, extra=self.stored.calls.log_fields)
        self.stored.journal.begin_notes()
        try:
            if not isinstance(call, bytes):
                return self._effect(self._fire(call.timer, seed, stopped) if self._is_due(call) else RETURNED)
            answer = failure(f"{self.title_of(call)} {stopped}") if stopped else self.apply(call, seed)
            return self._effect(answer)
        finally:
            self.stored.journal.notes = None
            self.stored.caches.clear(self.object)

    def title_of(self, call: bytes | Timeout) -> str:
        """Returns ``Class.method`` for a call or the timeout of a running timer."""
        data = self._split_name(call)[1] if isinstance(call, bytes) else self._scheduled(call.timer).call
        method = data.partition(b"\0")[0]
        return f"{self.local.name}.{method[:100].decode(errors='replace')}"

    def _name_of(self, _call: bytes | Timeout) -> str:
        """Returns the name of the call's object within its folder. A single object has the empty name."""
        return ""

    def _split_name(self, call: bytes) -> tuple[str, bytes]:
        """Returns ``("", call)``, because the calls of a single object carry no object name.

        A folder holds many named objects, and overrides this to return the name and the rest of the call.
        """
        return "", call

    def _effect(self, answer: bytes) -> Effect:
        """Returns the effect of the call that has just ended: its answer, its changes and the timers it has set."""
        patches = PatchWriter(vars(self.object), self.stored.rules.shapes).patches()
        return Effect(answer, patches, self.stored.journal.armed.copy())

    def apply_effect(self, data: bytes, at: Position) -> bytes:
        """Applies an encoded effect to the state in which it was recorded, and returns its answer. Runs no command."""
        journal, effect = self.stored.journal, DECODE_EFFECT(data)
        if effect.clears:
            self.mark_deleted()
            self.changed_form_at = at.slot
            return RETURNED + b"%d" % at.slot
        journal.at, journal.checksum = (at.slot, at.index), crc32(data, journal.checksum)
        mark = journal.begin_from_log()
        for each in (effect, *effect.steps):
            self._patch_or_quarantine(each, at.slot)
        journal.end(mark)
        journal.armed += effect.armed
        self._later_answers = iter(effect.later_answers)
        return effect.answer

    def _patch_or_quarantine(self, effect: Effect, slot: int) -> None:
        """Applies the changes of one object. If they do not fit, undoes them and quarantines that object."""
        journal, quarantine, name = self.stored.journal, self.stored.quarantine, effect.name
        mark, checksum = journal.begin_from_log(), journal.checksum
        if name in quarantine.slots and (effect.replaces or effect.deletes):
            quarantine.release(name, journal)
        if name not in quarantine.slots:
            if not (error := self._patch_or_undo(effect, mark, self._stops_server)):
                return
            if name not in quarantine.slots:  # otherwise a load has failed
                quarantine.add(name, slot, journal)
            journal.checksum, self.stored.uncopied = crc32(quarantine.for_digest(), checksum), None
            fields = {"object": self.name + name, "slot": slot, "error": error}
            log.error("a logged change does not fit an object, which is now quarantined", extra=fields)
        quarantine.keep_missed(name, effect.patches, journal)
        rest = msgspec.structs.replace(effect, patches=[])  # a folder still counts its timers
        self._patch_or_undo(rest, self.begin(), self._stops_server)

    def _patch_or_undo(self, effect: Effect, mark: int, is_fatal: Callable[[BaseException], bool]) -> str:
        """Applies an effect, and returns an empty string if that succeeds.

        After an exception, undoes the changes since ``mark`` and returns the name of the exception's class. Exceptions
        for which ``is_fatal`` is true propagate.
        """
        cause = ""
        while True:
            try:
                if cause:
                    self.end(mark, undo=True)
                else:
                    self._patch(effect)
                return cause
            except (Exception, NotAgreed) as error:
                if is_fatal(error):
                    raise as_exception(error)  # noqa: B904
                if cause:  # skips the step that cannot be undone, usually because its change has failed
                    self.stored.journal.changes.pop()
                cause = cause or type(error).__name__

    def _stops_server(self, error: BaseException) -> bool:
        """Whether an error in applying an effect must stop this server, instead of quarantining the object.

        The server stops if it is out of memory, or if the cause may be that its class differs from the logged form. A
        missing key or time zone is not blamed on the class, unless the class lacks an enum member.
        """
        if isinstance(error, MemoryError) or self.stored.rules.lacking_members:
            return True
        return not (self.stored.rules.is_own or isinstance(error, LookupError | MissingZone))

    def apply_missed(self) -> list[str]:
        """Retries the effects that each quarantined object has missed, in order, until one fails.

        Returns the names of the objects that have caught up completely. They stay in quarantine.
        """
        missed = self.stored.quarantine.missed.items()
        return [name for name, effects in missed if all(self._try_patches(name, each) for each in effects)]

    def _try_patches(self, name: str, patches: list[Patch]) -> bool:
        """Applies the patches of one effect, or none of them. Returns whether they fit."""
        mark = self.begin()
        effect = Effect(RETURNED, patches, [], name, timers_made=vars(self.object)[TIMERS_MADE])
        if error := self._patch_or_undo(effect, mark, lambda error: isinstance(error, MemoryError)):
            fields = {"object": self.name + name, "error": error}
            log.error("a logged change still does not fit; it and all later ones are left out", extra=fields)
            return False
        self.end(mark, undo=False)
        return True

    def _quarantine_failure(self, name: str) -> bytes:
        return failure(
            f"{self.name + name or self.local.name} is quarantined, because a logged change did not fit its state. An "
            "operator must dump and load it, or delete it (docs/operate/runbook.md#repair-or-remove-an-object)"
        )

    def _patch(self, effect: Effect) -> None:
        """Applies an effect's changes, except those to attributes that this class lacks. Clears the caches."""
        lacking = self.stored.form.lacking
        patches = _without(lacking, effect.patches) if lacking else effect.patches
        apply_patches(vars(self.object), self.stored.rules.shapes, patches)
        self.stored.caches.clear(self.object)

    # ---- dump, load and delete (operations.py) -------------------------------------------------------------

    def _dump(self, name: str) -> bytes:
        """Answers the DUMP query with JSON. It has no time limit, so that an object of any size can be repaired."""
        try:
            document = None if self.stored.is_deleted else self._latest_document(name)
            return refusal(MISSING) if document is None else RETURNED + json.dumps(document).encode()
        except (Exception, NotAgreed) as error:
            return failure(f"the dump raised {type(error).__name__}: {error}")

    def _latest_document(self, name: str) -> dict[str, Any] | None:
        """Returns the dump of an object. For a quarantined one, it includes the missed effects that can now be applied.

        They are applied to a temporary copy, because only the log may change the real state.
        """
        if not any(name in ("", each) for each in self.stored.quarantine.missed):
            return self.document(name)
        copy = type(self)(type(self.object)())
        copy.name = self.name
        copy.restore(self.snapshot())
        copy.apply_missed()
        return copy.document(name)

    def document(self, _name: str) -> dict[str, Any] | None:
        """Returns the object's state as plain JSON. Only a folder uses the name."""
        return state_to_json(self.stored.rules, self.object)

    def _run_operation(self, name: str, call: bytes) -> Effect:
        """Runs a load or a delete, and returns its effect. An error undoes it and becomes a refusal."""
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
            self.stored.journal.notes = None
            self.stored.journal.loans.clear()
            self.stored.caches.clear(self.object)

    def _load(self, _name: str, document: Any) -> Effect:
        """Replaces the state by a dump, and returns the effect. Applying that effect also ends a quarantine."""
        self.stored.journal.begin_notes()
        replace_state(self.object, document, self.stored.form.shapes)
        return msgspec.structs.replace(self._effect(RETURNED), replaces=True)

    def _delete(self, _name: str) -> Effect:
        """Returns the effect that deletes the whole object. Nothing changes until that effect is applied."""
        return Effect(RETURNED, [], [], clears=True)

    def timer_count(self) -> int:
        """Returns the number of pending timers and leases."""
        return len(vars(self.object)[TIMERS])

    # ---- the whole state -----------------------------------------------------------------------------------

    def snapshot(self) -> Iterator[bytes]:
        """Returns the state as of this call, in parts."""
        return self._snapshots.snapshot()

    @property
    def packing_error(self) -> str:
        """Why the last snapshot does not use the packing that the class declares."""
        return self._snapshots.packing_error

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replaces the state. Raises MachineFailed if the snapshot is damaged or does not fit the class."""
        self._snapshots.restore(chunks)
        self._seen = None

    @property
    def must_jump(self) -> bool:
        """Only the object of ``--machine`` has its own mark. The others jump with the store."""
        return self.stored.must_jump

    def mark_for_jump(self) -> None:
        self.stored.must_jump = True

    def jump(self, time_ms: int) -> None:
        self.stored.must_jump = False
        self.resume_events_at(revision_after_jump(self.stored.journal.events_resume_at, time_ms))

    def resume_events_at(self, position: int) -> None:
        """Makes the positions of events jump, after a restore or a rescue."""
        self.stored.journal.events_resume_at = position
        self.stored.uncopied = None  # the executor needs a new copy

    def clear(self) -> None:
        """Resets the state, as if the object had never been created."""
        self.stored.clear()
        self._seen = None

    def mark_deleted(self) -> None:
        """Resets the state, and keeps leaders from creating the object again before its next command."""
        self.clear()
        self.stored.is_deleted = self.stored.has_tombstone = True

    def size(self) -> tuple[int, int]:
        """Returns the number of objects, and an estimate of their memory in bytes."""
        return self.stored.size()

    def digest(self) -> bytes:
        """Returns a hash of the state, 16 bytes."""
        return self._snapshots.digest()

    def running_digest(self) -> bytes:
        """Returns a hash of the changes since the last call."""
        return self.stored.running_digest()

    # ---- forms ---------------------------------------------------------------------------------------------

    def announcements(
        self, versions: Mapping[int, int], others: Callable[[], Mapping[int, Collection[int | None]]]
    ) -> Sequence[Timeout]:
        """Returns the notice that the leader puts before commands (see FormedStateMachine)."""
        return [self.announcement(VERSION, versions[VERSION], others)]

    def announcement(
        self,
        timer: int,
        version: int,
        others: Callable[[], Mapping[int, Collection[int | None]]],
        *,
        is_alone: bool = True,
    ) -> Timeout:
        """Returns a NewForm if this class may begin, or else the version. See ``next_notice``."""
        return next_notice(self.stored, self.name, timer, version, others, is_alone=is_alone)

    def _begin_form(self, data: bytes, slot: int) -> None:
        """Applies a NewForm notice, and converts the state. Ignores it if another server's notice came first."""
        if data.startswith(PART) and not (data := join(self.stored.parts, DECODE_PART(data[1:]))):
            return
        number, form, first = DECODE_NEW_FORM(data)
        if number != self.stored.form.number + 1:
            return
        stored, old = self.stored, self.stored.form
        caught_up = self.apply_missed()  # the last chance, because the encoding changes
        stored.begin_form(form, number, first, slot)
        stored.quarantine.missed = {name: [] for name in caught_up}
        if old.exists and stored.form.has_effects:
            self.changed_form_at = slot
        old.rules.end(stored.rules, stored.journal, self.digest)
        stored.journal.loans.clear()
        stored.caches.end_queries()
        if stored.rules.may_change_queries(old.rules):
            self._seen, self._queries_changed = None, number
        log.info("the servers agree on a class", extra={"class": self.local.name, "number": number})

    # ---- time and notices ----------------------------------------------------------------------------------

    @property
    def time_ms(self) -> int:
        """The cluster's time, in milliseconds since 1970."""
        return self.stored.journal.time_ms

    def has_read_time(self) -> bool:
        """Whether a query has read the time since the last call of this method."""
        has_read, self.stored.journal.has_read_time = self.stored.journal.has_read_time, False
        return has_read

    def take_timers(self) -> list[Timer | OneShot]:
        """Returns the timers that were set since the last call."""
        armed, self.stored.journal.armed = self.stored.journal.armed, []
        return [self._timer(number) for number in armed if self.is_armed(number)]

    def _timer(self, number: int) -> Timer | OneShot:
        """Describes a timer for the server: a fixed time, a renewable lease, or a delay from now."""
        owner = self._owner(number)
        due = owner[TIMERS][number].due
        if isinstance(due, datetime):
            return OneShot(number, number, _in_ms(due))
        if number in owner[LEASES]:
            return Timer(number, owner[LEASES][number], due)
        return OneShot(number, number, self.stored.journal.time_ms + due, due)

    def _owner(self, _timer: int) -> dict[str, Any]:
        """Returns the state of the object that has set a timer."""
        return vars(self.object)

    def _scheduled(self, timer: int) -> Scheduled:
        scheduled: Scheduled = self._owner(timer)[TIMERS][timer]
        return scheduled

    def _arming(self, timer: int) -> int:
        """Returns the number that identifies a timer's latest start: a lease's last renewal, or else the timer's ID."""
        restarts: dict[int, int] = self._owner(timer)[LEASES]
        return restarts.get(timer, timer)

    def is_armed(self, timer: int) -> bool:
        return timer in self._owner(timer)[TIMERS]

    def time_out(self, timeouts: Sequence[Timeout], at: Position) -> None:
        """Applies notices: the time and a new form. In old logs, it also begins versions and fires timers."""
        for timeout in timeouts:
            timer, armed = timeout
            if timer == CLOCK:
                self.stored.journal.time_ms = max(self.stored.journal.time_ms, armed)
            elif isinstance(timeout, NewForm):
                self._begin_form(timeout.form, at.slot)
            elif not self.stored.form.has_effects:
                self._time_out_without_effects(timeout, at)

    def _time_out_without_effects(self, timeout: Timeout, at: Position) -> None:
        if timeout.timer == VERSION:
            from paxos_rsm.objects.machine.old_notices import apply_notice

            apply_notice(self.stored, timeout.armed)
        elif self._is_due(timeout):
            self._fire(timeout.timer, at)

    def _is_due(self, timeout: Timeout) -> bool:
        """Whether a timeout still counts: its timer was neither cancelled nor renewed, and its time has come."""
        timer = timeout.timer
        return self.is_armed(timer) and timeout.armed == self._arming(timer) and not self._is_early(timer)

    def _fire(self, timer: int, at: Position, stopped: str = "") -> bytes:
        """Removes a timer and executes its call. Returns the Outcome as one byte.

        If the call fails, the timer starts again, except in old logs without effects. An exception that the command
        declares is an answer, and ends the timer.

        If ``stopped`` gives a reason, the timer fails without running. Raises NotAgreed, and keeps the timer, if this
        class cannot run its call.
        """
        if self.stored.form.has_effects and not stopped:
            self.stored.rules.method_for_timer(self._scheduled(timer).call)  # or the timer stays pending
        scheduled = self._scheduled(timer)
        call = self._end_timer(timer)
        outcome: int = Outcome.FAILED
        if not stopped:
            self.stored.check_timers([call])
            position = at.slot, at.index, timer
            [answer] = self.stored.calls.execute(self.object, [call], [position], by_timer=True)
            outcome = answer[0]
        if outcome >= WITHOUT_VALUES and self.stored.form.has_effects:
            self._retry_later(timer, scheduled)
        return bytes([outcome])

    def _retry_later(self, timer: int, failed: Scheduled) -> None:
        """Starts a failed timer again, under the same ID. A lease stays ended, and only its call is pending."""
        next_delays: dict[int | datetime, int] = dict(pairwise((*RETRY_DELAYS_MS, RETRY_DELAYS_MS[-1])))
        delay_ms = next_delays.get(failed.due, RETRY_DELAYS_MS[0])
        journal = self.stored.journal
        mark = journal.begin_from_log()
        vars(self.object)[TIMERS][timer] = Scheduled(failed.call, delay_ms)
        journal.armed.append(timer)
        journal.end(mark)

    def _is_early(self, timer: int) -> bool:
        """Whether a timer is set for a time that the cluster's clock has not reached.

        Its timeout can still arrive, if the log entry that advanced the clock was lost.
        """
        due = self._scheduled(timer).due
        return isinstance(due, datetime) and self.stored.journal.time_ms < _in_ms(due)

    def _end_timer(self, timer: int) -> bytes:
        """Removes a timer from the state, and returns its encoded call."""
        journal = self.stored.journal
        mark = journal.begin_from_log()
        scheduled: Scheduled = vars(self.object)[TIMERS][timer]
        Replicated.cancel(self.object, timer)
        journal.end(mark)
        return scheduled.call


def _attributes_changed_by(effect: Effect) -> set[Any]:
    """Returns the names of the attributes that an effect changes in place or replaces."""
    patches = chain(effect.patches, *(each.patches for each in effect.steps))
    return {name for patch in patches for name in patch.path[:1] or [key for _, key, _ in patch.steps]}


def _without(attributes: Collection[bytes], patches: Iterable[Patch]) -> list[Patch]:
    """Drops the changes of ``attributes``. An empty path means the object, where ``step[1]`` names the attribute."""
    return [
        patch if patch.path else Patch([], [step for step in patch.steps if step[1] not in attributes])
        for patch in patches
        if not patch.path or patch.path[0] not in attributes
    ]


def _in_ms(moment: datetime) -> int:
    """Returns the first millisecond since 1970 that is not before a moment."""
    return -((EPOCH - moment) // timedelta(milliseconds=1))
