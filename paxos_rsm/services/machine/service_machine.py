"""The state machine whose commands and queries are the methods of a gRPC servicer.

This class has the settings and the interface that servers call. Its parts do the work (see ``__init__.py``).
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from typing import Any, Self, cast

from paxos_rsm.machines.base import VERSION, OneShot, Position, SimpleTimedMachine, Timeout
from paxos_rsm.machines.internal import TERMS_FORMAT_2
from paxos_rsm.machines.pausing import LoggedTerms, PausingStateMachine
from paxos_rsm.machines.seeds import SeededStateMachine
from paxos_rsm.machines.upgrade import FORMAT, THIRD_FORMAT, MemberCode
from paxos_rsm.machines.version_floor import NO_FORMS
from paxos_rsm.services.machine.class_checks import RESERVED_NAMES, check_class, check_name
from paxos_rsm.services.machine.deadlines import ServiceDeadlines
from paxos_rsm.services.machine.direct_calls import guard_methods
from paxos_rsm.services.machine.dispatch import Dispatcher
from paxos_rsm.services.machine.hooks import wrap_hooks
from paxos_rsm.services.machine.host_errors import HOST_ERRORS
from paxos_rsm.services.machine.local_state import LocalState
from paxos_rsm.services.machine.receipts import Receipts
from paxos_rsm.services.machine.scheduling.schedule import CallSchedule
from paxos_rsm.services.machine.service import OwnVersion
from paxos_rsm.services.machine.snapshots import Snapshots
from paxos_rsm.services.machine.sorted_maps import sort_maps_for
from paxos_rsm.services.machine.sources import LoggedSources, redirect_early, redirect_sources
from paxos_rsm.services.machine.steps import Steps
from paxos_rsm.services.machine.undo_log import UndoLog
from paxos_rsm.services.machine.upgrades import Upgrades
from paxos_rsm.services.messages.calls import essence_of
from paxos_rsm.services.messages.schema import schema_of
from paxos_rsm.services.state.codec import DeclaredCodec, HandWrittenCodec, StateCodec
from paxos_rsm.services.state.declared.declaration import declaration_of, has_own_dump
from paxos_rsm.services.state.declared.versions import derive_code_version
from paxos_rsm.services.write_checks import CheckedProgram, checked_program
from paxos_rsm.util.protobuf import sort_maps_in_any
from paxos_rsm.util.running import run_as, run_under
from paxos_rsm.util.structs import record
from paxos_rsm.util.time_reads import TIME_READS


@record
class ServiceParts:
    """What a ServiceMachine owns besides the user's attributes."""

    program: CheckedProgram
    local: LocalState
    upgrades: Upgrades
    receipts: Receipts
    sources: LoggedSources
    steps: Steps
    dispatcher: Dispatcher
    snapshots: Snapshots
    declared: DeclaredCodec | None
    """None if the class has its own ``dump`` and ``load``."""
    schedule: CallSchedule | None
    """None unless a method has ``@scheduled`` or ``@task``."""


# Already here, because the user's module may pack a constant, or keep a function of `random`.
sort_maps_in_any()
redirect_early()


class ServiceMachine(SimpleTimedMachine, PausingStateMachine, SeededStateMachine):
    """Replicates a gRPC servicer, and serves it on the client port of every member.

    ::

        class Bank(ServiceMachine, bank_pb2_grpc.BankServicer):
            cents: dict[str, int] = {}

            def Transfer(self, request, context): ...

    The annotated attributes are the state, and each instance gets a copy of their defaults. Assigning another attribute
    raises AttributeError. None of that applies to a class that defines :meth:`dump` and :meth:`load`.

    A method with :func:`no_side_effects`, or with ``option idempotency_level = NO_SIDE_EFFECTS`` in its proto, is a
    linearizable query. The others are commands, which run on every member and must be deterministic. A command
    that fails, by an abort or by an exception, leaves a declared state as it was.
    For work that happens later, or in another system, see :func:`scheduled` and :func:`task`.
    Any change of the code deploys by a rolling restart.

    Creating an instance raises TypeError if the class cannot be replicated.
    """

    metadata_keys: Collection[str] = ()
    """The metadata of plain gRPC calls that methods see, besides ``idempotency-key``. It is written to the log."""
    unordered_maps: Collection[str] = ()  # has no effect, but old logs need the classes that set it unchanged
    fatal_errors: tuple[type[Exception], ...] = HOST_ERRORS
    """Exceptions that other members may not meet. In a command, they stop this member, as in any raw machine.

    By default, an error that every member raises is not fatal, such as your own ``raise PermissionError``.
    """
    undo_exceptions: bool = True
    """Whether exceptions and aborts undo the changes to a declared state. Each undo costs a load of the state."""
    keep_changes_on_abort: Collection[str] | None = None
    """The commands whose changes stay if they abort, such as ``["Login"]`` for a count of failed logins.

    Without a list, a cluster keeps its present one. A new cluster has an empty one.
    """
    idempotency_ms: int = 120_000
    """Minimum milliseconds for which a call with the same ``idempotency-key`` gets the first result.

    It must cover the callers' retries, ``--session-timeout-ms`` and any time without a leader or in a pause. A cut-off
    member can delay an attempt for that long.
    """
    idempotency_bytes: int = 128 << 20
    """Maximum bytes of those results. A change of either limit begins with the next change of the code."""
    dump_in_child: bool = False
    """Lets ``paxos-rsm server`` on Linux run your own ``dump`` in a forked process, as it does for a declared state.

    The whole state must be in the memory of the process. The member then needs memory for a second copy of it.
    """
    retired_names: Collection[str] = ()
    """Methods, fields and enum values to remove, such as ``bank.Account.note``. Raise ``code_version`` with them.

    Once all members have that version, they refuse the method and drop the field. The next release may delete them.
    """
    oldest_compatible_version: int = cast("int", OwnVersion())
    """This code executes nothing that was logged under an older ``code_version``. The default is ``code_version``.

    A lower value promises that the commands of those versions keep their results. So the upgrade needs no pause, and
    this code may execute their log again. Delete the line before you next raise ``code_version``.
    """

    # These four have no values here, which would hide attributes of the same names in the user's later base classes.
    unsaved_attributes: Collection[str]
    """Attributes that are not state, such as settings and clients. The lists of all base classes count."""
    local_modules: Collection[str]
    """Modules and packages that may differ between members, such as settings. No command may depend on them."""
    state_classes: Collection[type]
    """Classes in the state that no annotation names, such as subclasses. The lists of all base classes count."""
    migrations: Mapping[int, Callable[[Any], dict[str, Any]] | Mapping[str, str | None]]
    """Maps each version to the conversion of an older state. The highest key raises ``code_version``.

    A dict such as ``{"Job.command": "script", "self.limit": None}`` renames or drops fields. A function gets a dict of
    the attributes, and returns one.
    """

    # Two underscores keep this name apart from those of the user's subclass. A released `dump` may enumerate the
    # attributes and skip those with this prefix, or pick those with plain values. So an instance must get no others.
    __parts: ServiceParts
    __declared: DeclaredCodec | None = None
    """The same as in the parts. Every assignment reads it, even the one that sets them."""

    def __init_subclass__(cls, **options: Any) -> None:
        super().__init_subclass__(**options)
        if not has_own_dump(cls, ServiceMachine):
            derive_code_version(cls)
        wrap_hooks(cls, ServiceMachine)

    def __new__(cls, *_arguments: Any, **_options: Any) -> Self:  # few servicers call super().__init__()
        self = super().__new__(cls)
        schema = schema_of(cls)
        check_class(cls, ServiceMachine)
        guard_methods(cls, schema)
        declaration = declaration_of(cls, ServiceMachine)
        codec: StateCodec = HandWrittenCodec() if declaration is None else DeclaredCodec(declaration)
        program = checked_program(cls, () if declaration is None else tuple(declaration.classes.by_class))
        local = LocalState()
        upgrades = Upgrades(schema, codec)
        receipts = Receipts()
        sources = LoggedSources()
        redirect_sources()
        sort_maps_for(cls)
        undo_log = None if declaration is None else UndoLog(declaration, local)
        steps = Steps(upgrades, sources, undo_log, local)
        deadlines = ServiceDeadlines(steps)
        schedule = CallSchedule(declaration) if declaration is not None and declaration.marked else None
        self.__parts = ServiceParts(
            program=program,
            local=local,
            upgrades=upgrades,
            receipts=receipts,
            sources=sources,
            steps=steps,
            dispatcher=Dispatcher(
                schema, upgrades, receipts, local, sources, steps, deadlines, schedule, program
            ),
            snapshots=Snapshots(codec, upgrades, receipts, local, sources, steps, deadlines),
            declared=codec if isinstance(codec, DeclaredCodec) else None,
            schedule=schedule,
        )
        if isinstance(codec, DeclaredCodec):
            self.__declared = codec
            codec.declaration.initialize(self)
        if cls.oldest_compatible_version > 1:  # or `load` would take a new cluster's dump for an old one
            self.cluster_version = cls.oldest_compatible_version
        return self

    def __setattr__(self, name: str, value: object) -> None:
        # Commands assign often, so the usual cases call nothing.
        if name in RESERVED_NAMES:
            check_name(type(self), name)
        declared = self.__declared
        if declared is not None and name not in declared.declaration.assignable:
            declared.declaration.check_assignment(name, value)
        super().__setattr__(name, value)

    @property
    def _rsm_parts(self) -> ServiceParts:
        return self.__parts

    @property
    def _rsm_scheduler(self) -> CallSchedule | None:
        return self.__parts.schedule

    # ---- the time ------------------------------------------------------------------------------------------

    @property
    def time_ms(self) -> int:
        """The logged time, in milliseconds since 1970. A query that reads it gets one that is at most 100 ms old."""
        TIME_READS.has_read = True
        self.__parts.local.load_watch.warn_if_loading()
        time_ms: int = vars(self).get("time_ms", 0)
        return time_ms

    @time_ms.setter
    def time_ms(self, value: int) -> None:
        vars(self)["time_ms"] = value  # a dump that enumerates the attributes must find it, as in 0.8.0

    def time_streams_by(self, clock: Callable[[], float]) -> None:
        """Gives the machine the server's clock, which only limits how long a run of a stream takes."""
        self.__parts.local.stream_limits.clock = clock

    @property
    def _rsm_seed(self) -> bytes | None:
        terms = self.__parts.upgrades.terms
        if terms is None or terms.format < THIRD_FORMAT:
            return None
        return self.__parts.sources.seed

    # ---- calls ---------------------------------------------------------------------------------------------

    def apply(self, command: bytes, at: Position) -> bytes:
        result = self.__parts.dispatcher.apply(self, command, at)
        upgrades = self.__parts.upgrades
        # Earlier formats sort no sets, so a correct response may differ in each process.
        has_stable_responses = upgrades.name.format > THIRD_FORMAT
        upgrades.results.note_result(essence_of(result, with_response=has_stable_responses))
        return result

    def query(self, request: bytes) -> bytes:
        return self.__parts.dispatcher.query(self, request)

    def idempotency_usage(self, now_ms: int) -> float:
        """Returns the share of ``idempotency_bytes`` that is in use, for monitoring."""
        terms = self.__parts.upgrades.terms
        return 0 if terms is None else self.__parts.receipts.usage(now_ms, terms)

    # ---- upgrades ------------------------------------------------------------------------------------------

    @property
    def versions(self) -> Mapping[int, int]:
        return {VERSION: self.code_version, TERMS_FORMAT_2: FORMAT - 1}

    @property
    def forms(self) -> Mapping[int, int]:
        """Empty, because the terms decide which code may run."""
        return NO_FORMS

    @property
    def awaits_own_version(self) -> bool:
        """Whether this code does not fit the terms, so that it executes nothing until the log has new ones."""
        return self.__parts.upgrades.are_too_old

    @property
    def _rsm_code(self) -> MemberCode:
        return self.__parts.upgrades.code_of(self)

    @property
    def _rsm_logged_terms(self) -> LoggedTerms:
        return self.__parts.upgrades

    def announcements(self, versions: Mapping[int, int], others: Any) -> Sequence[Timeout]:
        """Returns the terms of this code if they would count, or if all members have just reached its version.

        Otherwise it repeats the version, from which a restored cluster learns its version floor. ``others`` is a
        function that returns the code of the connected members. A tool has none, and passes None.
        """
        codes = () if others is None else others().values()
        return self.__parts.upgrades.announcements(self, versions, codes)

    def time_out(self, timeouts: Sequence[Timeout], at: Position) -> None:
        """Follows the terms, and runs the deadline and the calls that are due. Late notices change nothing."""
        self.__parts.dispatcher.time_out(self, timeouts, at)

    # ---- deadlines -----------------------------------------------------------------------------------------

    def next_deadline_ms(self) -> int | None:
        return None

    def on_deadline(self, at: Position) -> None:
        """Override this together with :meth:`next_deadline_ms`.

        An exception in it is undone, and it runs again after 10 s. Without the undo, an exception stops the member.
        """

    def take_timers(self) -> Sequence[OneShot]:
        if self.__parts.upgrades.are_too_old or self.__parts.upgrades.is_paused:
            return ()
        deadlines = run_under(self.__parts.steps.format, run_as, (self, None), super().take_timers)
        return (*deadlines, *self.__parts.dispatcher.timers_of_calls(self))

    # ---- snapshots -----------------------------------------------------------------------------------------

    def dump(self) -> bytes:
        """Returns the declared state as JSON. Raises TypeError with the path of a value that cannot be saved.

        Override it together with :meth:`load` for a format of your own. It need not store the version or the time.
        """
        if self.__parts.declared is None:
            return super().dump()  # type: ignore[safe-super]  # that of a later base class
        return self.__parts.declared.dump(self)

    def load(self, state: bytes) -> None:
        """Replaces the declared state with one from :meth:`dump`. Raises MachineFailed if that does not fit."""
        if self.__parts.declared is None:
            super().load(state)  # type: ignore[safe-super]
        else:
            self.__parts.snapshots.load(self, state)

    def snapshot(self) -> Iterator[bytes]:
        return self.__parts.snapshots.take(self)

    def restore(self, chunks: Iterable[bytes]) -> None:
        self.__parts.snapshots.restore(self, chunks)
        if self.__parts.schedule is not None:
            self.__parts.schedule.queues(self)  # sorts the calls now, and refuses damaged ones

    def digest(self) -> bytes:
        """Returns a 16-byte hash of :meth:`dump`, the time, the terms and the results of keyed calls."""
        return self.__parts.snapshots.digest(self)


def parts_of(machine: ServiceMachine) -> ServiceParts:
    """Lets a server or a tool reach into its machine. A public method would take a name from the user's class."""
    return machine._rsm_parts  # noqa: SLF001


def local_state_of(machine: ServiceMachine) -> LocalState:
    return parts_of(machine).local


def upgrades_of(machine: ServiceMachine) -> Upgrades:
    return parts_of(machine).upgrades


def declared_codec_of(machine: object) -> DeclaredCodec | None:
    """Returns None unless the machine is a service with a declared state."""
    return parts_of(machine).declared if isinstance(machine, ServiceMachine) else None
