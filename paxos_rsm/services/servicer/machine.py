"""The state machine whose commands and queries are the methods of a gRPC servicer.

Members compare results, so the text of each failure is part of the format, and must never change.
"""

import logging
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import partial
from hashlib import blake2b
from inspect import iscoroutinefunction
from io import BytesIO
from typing import Any, Self

from google.protobuf.message import EncodeError

from paxos_rsm._proto.servicer_pb2 import ServiceCall, ServiceSnapshot, ServiceTerms
from paxos_rsm.errors import MachineFailed
from paxos_rsm.machines.base import VERSION, NewForm, Position, SimpleTimedMachine, Timeout
from paxos_rsm.machines.slices import cut
from paxos_rsm.machines.version_floor import NO_FORMS
from paxos_rsm.services.servicer.calls import NO_ANSWER, decode_call, failure, success
from paxos_rsm.services.servicer.context import ContextMisused, MethodEnded, ServiceContext
from paxos_rsm.services.servicer.receipts import Receipts
from paxos_rsm.services.servicer.schema import ServiceSchema, UserMethod, schema_of
from paxos_rsm.services.servicer.terms import FORMAT, Terms, decode_terms, normalized
from paxos_rsm.util.protobuf import DECODE_ERRORS
from paxos_rsm.wire.codes import StatusCode

log = logging.getLogger(__name__)

MAGIC = b"paxos_rsm service\n"
LENGTH_BYTES = 8
RAISED = "the method raised an exception; see the server log"
"""It omits the exception, whose text may differ between members."""
NO_TERMS = failure(StatusCode.UNAVAILABLE, "not executed: the service is starting")
FOREIGN = "a raw state machine wrote this data. Start that machine, or use a new data directory"
HOW_TO_FIX = (
    ", and its changes so far remain. A fix changes results, so a rolling upgrade can lose writes. Gate the fix on "
    "cluster_version, or stop all members first (docs/build/grpc-services.md#change-a-command)"
)
RESERVED_NAMES = frozenset(
    {"apply", "query", "snapshot", "restore"}
    | {"time_out", "take_timers", "is_armed"}
    | {"forms", "announcements", "versions"}
)
"""The server relies on these. A servicer's helper named ``restore``, for example, would silently discard snapshots."""


class ServiceMachine(SimpleTimedMachine):
    """Replicates a gRPC servicer, and serves it on the client port of every member.

    ::

        class Bank(ServiceMachine, bank_pb2_grpc.BankServicer):
            def Transfer(self, request, context): ...
            def dump(self): ...
            def load(self, state): ...

    A method with ``option idempotency_level = NO_SIDE_EFFECTS`` is a linearizable query. The others are commands, which
    run on every member and must be deterministic. As in grpcio, an exception or an abort fails the call and undoes
    nothing. Raise ``code_version`` whenever the proto grows. ``dump`` need not store the version or the time.

    Creating an instance raises TypeError if the class cannot be replicated.
    """

    metadata_keys: Collection[str] = ()
    """The metadata of plain gRPC calls that methods see, besides ``idempotency-key``. It is written to the log."""
    unordered_maps: Collection[str] = ()
    """The map fields in commands. List one to confirm that nothing depends on its order, which differs by process."""
    fatal_errors: tuple[type[Exception], ...] = (MemoryError, OSError, RecursionError, ImportError)
    """Exceptions that other members may not meet. In a command, they stop this member, as in any raw machine."""
    idempotency_ms: int = 60_000
    """Minimum milliseconds for which a call with the same ``idempotency-key`` gets the first result."""
    idempotency_bytes: int = 64 << 20
    """Maximum bytes of those results. A change of either limit begins with the next ``code_version``."""

    # Two underscores keep these names apart from those of the user's subclass.
    __schema: ServiceSchema
    __receipts: Receipts
    __terms: Terms | None = None
    """The latest terms in the log. Invariant: this code has all their methods and fields."""

    def __new__(cls, *_arguments: Any, **_options: Any) -> Self:  # few servicers call super().__init__()
        self = super().__new__(cls)
        self.__schema, self.__receipts = schema_of(cls), Receipts()
        _check_class(cls)
        return self

    def __setattr__(self, name: str, value: object) -> None:
        _check_name(type(self), name)
        super().__setattr__(name, value)

    # ---- calls ---------------------------------------------------------------------------------------------

    def apply(self, command: bytes, at: Position) -> bytes:
        call = decode_call(command)
        if self.__terms is not None:
            return self.__answer(call, self.__terms, is_logged=True)
        if not call.path:  # the directories of early releases do not record their kind of machine
            raise MachineFailed(FOREIGN)
        return NO_TERMS  # the notice before this command was lost

    def query(self, request: bytes) -> bytes:
        return self.__answer(decode_call(request), self.__terms or self.__own_terms(), is_logged=False)

    def __answer(self, call: ServiceCall, terms: Terms, *, is_logged: bool) -> bytes:
        """Checks a call against the terms, and executes it unless its idempotency key is known."""
        agreed = terms.methods.get(call.path)
        if agreed is None:
            return failure(StatusCode.UNIMPLEMENTED, f"not all members have a method {call.path!a}")
        if not (is_logged or self.__schema.methods[agreed.path].is_query):
            return failure(StatusCode.INVALID_ARGUMENT, f"{agreed.name} is a command, not a query")
        try:
            request = normalized(agreed.request_type, call.request)
        except (*DECODE_ERRORS, EncodeError):
            return failure(StatusCode.INVALID_ARGUMENT, f"the request of {agreed.name} does not parse")
        context = ServiceContext(call.metadata, may_wait=not is_logged)
        execute = partial(self.__execute, agreed, request, context)
        if is_logged and call.metadata:
            return self.__receipts.once(call, request, self.time_ms, terms, execute)
        return execute()

    def __execute(self, agreed: UserMethod, request: bytes, context: ServiceContext) -> bytes:
        """Calls the user's method with the local message classes, and encodes its outcome."""
        own = self.__schema.methods[agreed.path]
        try:
            response = getattr(self, own.name)(own.request_type.FromString(request), context)
            if not (context.status or context.is_waiting):
                if not isinstance(response, own.response_type):
                    raise TypeError(f"{own.name} must return {own.response_type.__name__}")
                return success(normalized(agreed.response_type, response.SerializePartialToString()))
        except MethodEnded:
            pass
        except self.fatal_errors:
            raise
        except Exception as error:
            log.exception("%s raised an exception%s", own.path, "" if own.is_query else HOW_TO_FIX)
            context.message = str(error) if isinstance(error, ContextMisused) else context.message or RAISED
        if context.is_waiting:
            return NO_ANSWER
        return failure(context.status or StatusCode.UNKNOWN, context.message)

    # ---- upgrades ------------------------------------------------------------------------------------------

    @property
    def forms(self) -> Mapping[int, int]:
        """Empty, because ``code_version`` decides which code may run."""
        return NO_FORMS

    def announcements(self, versions: Mapping[int, int], others: object) -> Sequence[Timeout]:
        """Returns the terms of this code if the log has none, or if all members have just reached its version.

        Otherwise it repeats the version, from which a restored cluster learns its version floor.
        """
        lowest = versions[VERSION]
        if self.__terms is None or lowest == self.code_version > self.cluster_version:
            return [NewForm(VERSION, lowest, self.__own_terms().encoded)]
        return [Timeout(VERSION, self.cluster_version)]

    def time_out(self, timeouts: Sequence[Timeout], at: Position) -> None:
        """Adopts the first terms, and those of a newer version that all members have. Late notices change nothing."""
        for timeout in timeouts:
            if isinstance(timeout, NewForm):
                terms, lowest = decode_terms(timeout.form), timeout.armed
                if self.__terms is None or lowest == terms.code_version > self.__terms.code_version:
                    terms.check_code(self.__own_terms())
                    self.__terms = terms
        super().time_out(timeouts, at)

    def __own_terms(self) -> Terms:
        terms = ServiceTerms(
            format=FORMAT,
            code_version=self.code_version,
            files=self.__schema.files,
            idempotency_ms=self.idempotency_ms,
            idempotency_bytes=self.idempotency_bytes,
        )
        return decode_terms(terms.SerializeToString())

    # ---- deadlines and snapshots ---------------------------------------------------------------------------

    def next_deadline_ms(self) -> int | None:
        return None

    def on_deadline(self, at: Position) -> None:
        """Override this together with :meth:`next_deadline_ms`. Any exception in it stops the member."""

    def snapshot(self) -> Iterator[bytes]:
        head = ServiceSnapshot(
            cluster_version=self.cluster_version,
            time_ms=self.time_ms,
            terms=self.__terms.encoded if self.__terms else b"",
            receipts=self.__receipts,
        ).SerializeToString()
        return cut([MAGIC, len(head).to_bytes(LENGTH_BYTES), head, self.dump()])

    def restore(self, chunks: Iterable[bytes]) -> None:
        data = BytesIO(b"".join(chunks))
        if data.read(len(MAGIC)) != MAGIC:
            raise MachineFailed(FOREIGN)
        head = ServiceSnapshot.FromString(data.read(int.from_bytes(data.read(LENGTH_BYTES))))
        self.cluster_version, self.time_ms = head.cluster_version, head.time_ms
        self.__terms = decode_terms(head.terms) if head.terms else None
        self.__receipts = Receipts(head.receipts)
        super().restore([data.read()])  # refuses code that is too old, with better advice than the next check
        if self.__terms is not None:
            self.__terms.check_code(self.__own_terms())

    def digest(self) -> bytes:
        """Returns a 16-byte hash of :meth:`dump`, the time, the terms and the results of keyed calls."""
        return blake2b(b"".join(self.snapshot()), digest_size=16).digest()


def _check_name(owner: type, name: str) -> None:
    if name in RESERVED_NAMES:
        raise TypeError(f"{name} must be renamed in {owner.__name__}, because ServiceMachine uses that name")


def _check_class(cls: type[ServiceMachine]) -> None:
    """Raises TypeError for mistakes that would otherwise show only in a running cluster."""
    names = [method.name for method in schema_of(cls).methods.values()]
    for name in names:
        if hasattr(ServiceMachine, name) or names.count(name) > 1:
            raise TypeError(f"two base classes have a method {name}. Rename it in the proto")
    for base in cls.__mro__:
        if not base.__module__.startswith("paxos_rsm."):
            for name in vars(base):
                _check_name(base, name)
    if any(getattr(cls, name) is not getattr(ServiceMachine, name) for name in RESERVED_NAMES):
        raise TypeError("ServiceMachine must come before the StateMachine interfaces among the base classes")
    for name in (*names, "dump", "load", "next_deadline_ms", "on_deadline"):
        if iscoroutinefunction(getattr(cls, name)):
            raise TypeError(f"{name} must not be `async def`, because calls run one at a time")
    if not (maps := schema_of(cls).maps_in_commands()) <= set(cls.unordered_maps):
        raise TypeError(
            "a protobuf map iterates in a different order on each member. Use sorted() wherever you iterate or copy "
            f"one, and confirm that with unordered_maps = {sorted(maps)}"
        )
    if isinstance(cls.metadata_keys, str) or any(key != key.lower() for key in cls.metadata_keys):
        raise TypeError("metadata_keys must be a list of lowercase names")
    if not isinstance(cls.fatal_errors, tuple):
        raise TypeError("fatal_errors must be a tuple of exception classes")
    for name in ("code_version", "idempotency_ms", "idempotency_bytes"):
        if not isinstance(value := getattr(cls, name), int) or value < 1:
            raise TypeError(f"{name} must be a positive integer")
    if cls.idempotency_bytes > 1 << 30:  # a snapshot has them in one message, which protobuf limits to 2 GiB
        raise TypeError("idempotency_bytes must be at most 1 GiB")
