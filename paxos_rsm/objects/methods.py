"""The commands and queries of replicated objects, and the encoding of their calls and answers.

A call is the name of the method, a zero byte, and the arguments as a list in MessagePack. An answer begins
with an :class:`Outcome`.
"""

import re
from collections import deque
from collections.abc import Callable
from copy import copy
from enum import Enum, IntEnum
from typing import Any, NamedTuple, get_origin

import msgspec
import msgspec.inspect
import msgspec.structs

from paxos_rsm.errors import CommandFailed, InvalidArgument
from paxos_rsm.objects.leasing import Leased
from paxos_rsm.objects.state.advice import advice, without_values
from paxos_rsm.objects.state.annotations import signature_of
from paxos_rsm.objects.state.containers import TrackedDict, TrackedSequence, TrackedSet
from paxos_rsm.objects.state.encodings import decode_hook, encoded, encoding_of, fields_in, fields_of, known
from paxos_rsm.objects.state.narrowing import Narrowing, NotYet
from paxos_rsm.objects.state.nesting import NESTING_MAX, TOO_DEEP, check_nesting, has_any_depth, is_too_deep
from paxos_rsm.objects.state.stack import LARGE, is_on_own_stack, with_room

METHOD = "_paxos_rsm_method"
"""The attribute by which a decorator marks a function."""

SETS = (msgspec.inspect.SetType, msgspec.inspect.FrozenSetType, msgspec.inspect.AnyType)
"""Types whose values may contain sets."""
PYTHON_SETS = frozenset([set, frozenset])


class Outcome(IntEnum):
    """The first byte of an answer."""

    RETURNED = 0
    """The result follows."""
    RAISED = 1
    """A declared exception: its name and arguments follow."""
    REFUSED = 2
    """Nothing was executed; a sentence follows."""
    FAILED = 3
    """The method raised an exception that it does not declare; a sentence follows."""


RETURNED, RAISED = bytes([Outcome.RETURNED]), bytes([Outcome.RAISED])


class Marked(NamedTuple):
    """What a decorator says about a method."""

    function: Callable[..., Any]
    is_command: bool
    raises: tuple[type[Exception], ...] = ()
    since: int = 1
    name: str = ""


class Method:
    """A command or a query."""

    def __init__(self, owner: type, name: str, marked: Marked) -> None:
        self.name = name
        self.function, self.is_command, self.raises, self.since, alias = marked
        self.title = f"{owner.__name__}.{alias or name}"
        self.sent_as = (alias or name) + (f"@{self.since}" if self.since > 1 else "")
        """The name in calls. A changed method has another one than before, so that earlier calls keep their meaning."""
        self._start = f"{self.sent_as}\0".encode()
        parameters, returned = signature_of(self.function, owner)
        self.grants_lease = self.is_command and Leased in (returned, get_origin(returned))
        self._count = len(parameters)
        types = [each.annotation for each in parameters]
        self._types = types if any(map(encoding_of, types)) else None
        """The types of the arguments. None: msgspec knows all of them."""
        self.arguments = msgspec.defstruct(
            name,
            [
                (each.name, known(each.annotation), *(() if each.default is each.empty else (each.default,)))
                for each in parameters
            ],
            array_like=True,
            forbid_unknown_fields=True,
            frozen=True,
            module=self.function.__module__,
        )
        self._decode_arguments = msgspec.msgpack.Decoder(self.arguments, dec_hook=decode_hook).decode
        every: Any = tuple
        hook = decode_hook if self._types else None
        self._decode_all = msgspec.msgpack.Decoder(every[tuple(map(known, types))], dec_hook=hook).decode
        self._decode_result = msgspec.msgpack.Decoder(known(returned), dec_hook=decode_hook).decode
        self._order: Callable[[Any], Any] | None = None
        """Prepares results for encoding. None: the declared type needs no preparation."""
        if encoding := encoding_of(returned):
            prepare = encoding.encode
            self._order = lambda result: _in_order(prepare(result))
        elif any(isinstance(kind, SETS) for kind, _ in fields_in(known(returned))):
            self._order = _in_order
        self._by_name = [each.name for each in parameters if each.kind is each.KEYWORD_ONLY]
        self._limits_arguments = self.is_command and any(map(has_any_depth, types))
        self._limits_result = self.is_command and has_any_depth(returned)
        self.needs_own_stack = False
        """Whether the method must not run in place (``stack.py``). A server sets it in a copy."""
        self.run = self._runner(self._order)
        """Calls the method with encoded arguments. Returns the answer, or raises what the method raises.

        With ``waits``, the answer is empty if the result is not true.
        """

    # ---- for the caller ------------------------------------------------------------------------------------

    def has(self, argument: str) -> bool:
        """Whether the method has an argument with this name."""
        return argument in self.arguments.__struct_fields__

    def call(self, arguments: tuple[Any, ...], named: dict[str, Any]) -> bytes:
        """Encodes a call. Raises InvalidArgument if the arguments do not have the declared types."""
        try:
            if named or len(arguments) != self._count:
                arguments, named = msgspec.structs.astuple(self.arguments(*arguments, **named)), {}
            # Without a call of `_encoded`, which would take a tenth of the time.
            data = ENCODE(arguments) if self._types is None else self._encoded(arguments)
            self._decode_all(data)
        except RecursionError:
            if is_on_own_stack():
                raise advice(InvalidArgument(f"{self.title}: {TOO_DEEP}")) from None
            return LARGE.run(self.call, arguments, named)
        except (TypeError, ValueError, OverflowError, NotImplementedError) as error:
            refused = InvalidArgument(f"{self.title}: {self._explained(error)}")
            told = without_values(error, "an argument has another type")
            raise advice(refused, f"{self.title}: {told}") from None
        return self._start + data

    def _encoded(self, arguments: tuple[Any, ...]) -> bytes:
        return ENCODE(arguments if self._types is None else tuple(map(encoded, arguments, self._types)))

    def result(self, answer: bytes) -> Any:
        """Returns the result in an answer, or raises the exception that the method raised."""
        content = answer[1:]
        if answer[:1] == RETURNED:
            try:  # `with_room` would cost each call
                return self._decode_result(content)
            except RecursionError:
                return LARGE.run(self._decode_result, content)
        match answer[0] if answer else None:
            case Outcome.RAISED:
                name, arguments = with_room(msgspec.msgpack.decode, content)
                for declared in self.raises:
                    if declared.__name__ == name:
                        raise declared(*arguments)
                raise CommandFailed(
                    f"{self.title} raised {name}, which this program does not know: {arguments}"
                )
            case Outcome.REFUSED:
                raise InvalidArgument(content.decode())
            case Outcome.FAILED:
                raise CommandFailed(content.decode())
        raise CommandFailed(
            f"{self.title}: the servers run another state machine. If they have the object beside the store "
            "(--object NAME=...), name it in the program: client.object(CLASS, NAME)"
        )

    # ---- for the servers -----------------------------------------------------------------------------------

    def _runner(self, order: Callable[[Any], Any] | None) -> Callable[..., bytes]:
        """Returns :attr:`run`, which executes each command. Its variables are local, because that is faster."""
        function, decode, count = self.function, self._decode_all, self._count
        by_name, limits_arguments, limits_result = self._by_name, self._limits_arguments, self._limits_result
        if by_name:

            def function(replicated: Any, *values: Any) -> Any:
                named = dict(zip(by_name, values[-len(by_name) :], strict=True))
                return self.function(replicated, *values[: -len(by_name)], **named)

        def run(replicated: Any, data: bytes, *, waits: bool = False) -> bytes:
            if limits_arguments and len(data) > NESTING_MAX and has_deep_arguments(replicated, data):
                return refusal(f"{self.title}: {TOO_DEEP}")
            try:
                values = decode(data)
            except (ValueError, RecursionError):
                try:  # a caller with an older class may leave out arguments with defaults
                    values = msgspec.structs.astuple(self._decode_arguments(data))
                except (ValueError, RecursionError) as error:
                    if isinstance(error, RecursionError) and not is_on_own_stack():
                        raise
                    return refusal(f"{self.title}: {self._explained(error)}")
            if count == 2:  # faster than `*values`
                first, second = values
                result = function(replicated, first, second)
            elif count == 1:
                result = function(replicated, values[0])
            else:
                result = function(replicated, *values)
            if waits and not result:
                return b""
            if order is not None:
                result = order(result)
            elif type(result) in PYTHON_SETS:
                result = _in_order(result)
            data = ENCODE(result)
            if limits_result and len(data) > NESTING_MAX and vars(replicated)["_journal"].is_strict:
                check_nesting(data)
            return RETURNED + data

        return run

    def narrowed(self, narrowing: Narrowing) -> "Method":
        """Returns the method as servers execute it that do not know new fields of its arguments and results."""

        def state(value: Any) -> Any:
            """Returns a collection of the state with narrowed elements."""
            if isinstance(value, TrackedSet):
                return TrackedSet._from_iterable(map(narrowing, value))
            return _plain(value) if isinstance(value, TrackedDict | TrackedSequence) else value

        def prepared(result: Any) -> Any:
            result = narrowing(result, state)
            return result if order is None else order(result)

        def run_narrowed(replicated: Any, data: bytes, *, waits: bool = False) -> bytes:
            try:
                data = self._encoded(narrowing(msgspec.structs.astuple(self._decode_arguments(data))))
            except NotYet as error:
                return refusal(f"{self.title}: {error}")
            except ValueError:
                pass  # `run` explains it
            except RecursionError:
                if not is_on_own_stack():
                    raise
            return run(replicated, data, waits=waits)

        order = self._order
        run = self._runner(prepared)
        made = copy(self)
        made.run = run_narrowed
        made._args_of = lambda error: narrowing(error.args)  # type: ignore[method-assign]
        return made

    @property
    def has_order(self) -> bool:
        """Whether results are prepared before they are sent, because of their declared type."""
        return self._order is not None

    def _args_of(self, error: BaseException) -> tuple[Any, ...]:
        return error.args

    def declares(self, error: BaseException) -> bool:
        """Whether the method declares that it raises this exception."""
        return isinstance(error, self.raises)

    def raised(self, error: BaseException, is_strict: bool = False) -> bytes:
        """Returns the answer for an exception. ``is_strict`` limits the nesting of its arguments."""
        what = type(error).__name__
        for declared in self.raises:
            if isinstance(error, declared):
                try:
                    data = ENCODE((declared.__name__, self._args_of(error)))
                    if is_strict and len(data) > NESTING_MAX:
                        check_nesting(data)
                    return RAISED + data
                except (TypeError, ValueError, OverflowError, NotImplementedError, RecursionError) as failed:
                    if isinstance(failed, RecursionError) and not is_on_own_stack():
                        return LARGE.run(self.raised, error, is_strict)
                    what += " with arguments that cannot be sent"
        sentence = f"{self.title} raised {what}. The state has not changed. The logs of the servers say where"
        return bytes([Outcome.FAILED]) + sentence.encode()

    def _explained(self, error: Exception) -> str:
        """Returns an error of msgspec with names of arguments instead of positions."""
        names = self.arguments.__struct_fields__
        return re.sub(r"`\$\[(\d+)\]", lambda found: f"`{names[int(found[1])]}", str(error))


def has_deep_arguments(replicated: Any, arguments: bytes) -> bool:
    """Whether the strict rules hold for an object, and refuse a list of encoded arguments."""
    return vars(replicated)["_journal"].is_strict and is_too_deep(arguments, NESTING_MAX + 1)


def refusal(sentence: str) -> bytes:
    """Returns the answer to a call that is not executed."""
    return bytes([Outcome.REFUSED]) + sentence.encode()


# ---- results -----------------------------------------------------------------------------------------------


def _plain(value: Any) -> Any:
    if isinstance(value, TrackedDict):
        return value.plain()
    if isinstance(value, TrackedSequence | TrackedSet | deque):
        return list(value)
    raise advice(NotImplementedError(f"a {type(value).__name__} cannot be sent; use a dataclass"))


ENCODE = msgspec.msgpack.Encoder(enc_hook=_plain).encode


def _in_order(value: Any) -> Any:
    """Returns a value whose sets are lists, so that all servers give the same answer."""
    if isinstance(value, set | frozenset | TrackedSet):
        return sorted(map(_in_order, value), key=ENCODE)
    if isinstance(value, list | tuple | TrackedSequence):
        return [_in_order(each) for each in value]
    if isinstance(value, dict | TrackedDict):
        return {key: _in_order(each) for key, each in value.items()}
    if isinstance(value, Leased):
        return Leased(value.id, value.seconds, _in_order(value.value))
    if isinstance(value, Enum) or not (names := fields_of(value)):
        return value
    changed = copy(value)
    put = msgspec.structs.force_setattr if isinstance(value, msgspec.Struct) else object.__setattr__
    for name in names:
        put(changed, name, _in_order(getattr(value, name)))
    return changed
