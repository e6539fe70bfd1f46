"""The commands and queries of replicated objects, and the encoding of their calls and answers.

A call is the name of the method, a zero byte, and the arguments as a list in MessagePack. An answer begins
with an :class:`Outcome`.

An *edition* is a version of the rules by which commands run; old logs keep their edition.
"""

import re
from collections import deque
from collections.abc import Callable, Iterable, Iterator, MappingView, Sequence
from copy import copy, deepcopy
from enum import Enum, IntEnum
from functools import partial
from inspect import Parameter, Signature, unwrap
from types import FunctionType, GenericAlias, MethodType
from typing import Any, NamedTuple, get_args, get_origin

import msgspec
import msgspec.inspect
import msgspec.structs

from paxos_rsm.errors import CommandFailed, InvalidArgument, UnreadableResult
from paxos_rsm.objects.exceptions import details_of, from_arguments, rebuilt
from paxos_rsm.objects.leasing import Leased
from paxos_rsm.objects.limits import is_field, limits_of
from paxos_rsm.objects.state.annotations import signature_of
from paxos_rsm.objects.state.containers import TrackedDict, TrackedSequence, TrackedSet
from paxos_rsm.objects.state.editions import NEWEST, Edition
from paxos_rsm.objects.state.encodings import (
    decode_hook,
    encoded,
    encoding_of,
    field_setter,
    fields_in,
    fields_of,
    is_lossy,
    is_number,
    kinds_in,
    known,
)
from paxos_rsm.objects.state.frozen_records import as_sent, has_hooks, has_instance, records_in
from paxos_rsm.objects.state.models import check_dataclasses, validator_of
from paxos_rsm.objects.state.nesting import NESTING_MAX, TOO_DEEP, check_nesting, has_any_depth, is_too_deep
from paxos_rsm.objects.state.portable import SCALARS, portable
from paxos_rsm.objects.state.safe_messages import redacted, safe_message, safe_to_log
from paxos_rsm.objects.state.stack import LARGE_STACK, is_on_dedicated_stack, retry_on_overflow
from paxos_rsm.rpc.failures import error_of_refusal

METHOD = "_paxos_rsm_method"
"""The attribute by which a decorator marks a function."""

SETS = (msgspec.inspect.SetType, msgspec.inspect.FrozenSetType, msgspec.inspect.AnyType)
"""Types whose values may contain sets."""
PYTHON_SETS = frozenset([set, frozenset])
LAZY: Any = (MappingView, Iterator, range)
"""Results that are sent as lists."""
VARIADIC = {Parameter.VAR_POSITIONAL: tuple, Parameter.VAR_KEYWORD: dict}
"""``*args`` and ``**kwargs`` are each sent as one argument, of this class."""
WANTS_DETAILS = b"\xdd"
"""Begins the arguments of a caller that can read the details of exceptions.

It is MessagePack's longest header of a list. So earlier servers understand the call, and earlier callers never send it.
"""


class Outcome(IntEnum):
    """The first byte of an answer."""

    RETURNED = 0
    """The result follows."""
    RAISED = 1
    """A declared exception: its name and arguments follow, or its name and details (``exceptions.py``)."""
    REFUSED = 2
    """Nothing was executed; a message follows."""
    FAILED = 3
    """The method raised an exception that it does not declare; a message follows."""


RETURNED, RAISED = bytes([Outcome.RETURNED]), bytes([Outcome.RAISED])


class CallRefused(InvalidArgument):
    """Gives the caller InvalidArgument with this message. For released commands, whose ``raises`` cannot change."""


class Marked(NamedTuple):
    """The arguments of ``@command`` or ``@query``, which the decorator attaches to the function."""

    function: Callable[..., Any]
    is_command: bool
    raises: tuple[type[Exception], ...] = ()
    since: int = 1
    name: str = ""
    wrapper: Any = None
    """What the decorator has returned."""


class Method:
    """A command or a query: encodes its calls for a client, runs them for a server, and decodes their answers."""

    def __init__(self, owner: type, name: str, marked: Marked, edition: Edition = NEWEST) -> None:
        """Reads the signature, and prepares the encoders and decoders once, so that calls are fast."""
        self.name = self.__name__ = name
        self.function, self.is_command, self.raises, self.since, alias, wrapper = self._marked = marked
        self._edition = edition
        self._in_editions = {edition: self}
        for base in owner.__mro__ if edition else ():  # an override may call `super()`
            inherited = getattr(vars(base).get(name), METHOD, marked).raises
            self.raises += tuple(each for each in inherited if each not in self.raises)
        self.written = self.function if isinstance(self.function, FunctionType) else unwrap(self.function)
        """The function, without a wrapper that has no code, such as ``functools.cache``."""
        outer = getattr(owner, name) if wrapper and edition else wrapper
        self.decorated = None if outer is wrapper or isinstance(outer, MethodType) else outer
        """The method with the decorators above ``@command`` or ``@query``. None: servers call :attr:`function`."""
        self.sends_details = True
        """Whether callers may get the fields of exceptions. They do not if those differ between servers."""
        self._owner = owner
        self.title = f"{owner.__name__}.{alias or name}"
        self.sent_as = (alias or name) + (f"@{self.since}" if self.since > 1 else "")
        """The name in calls. Each version of a method has a different name, so earlier calls keep their meaning."""
        self._start = f"{self.sent_as}\0".encode()  # the prefix of each encoded call
        parameters, returned = signature_of(self.function, owner)
        if edition and get_origin(returned) is Iterable:
            returned = GenericAlias(list, get_args(returned) or Any)
        self.parameters, self.returned = parameters, returned
        self.grants_lease = self.is_command and Leased in (returned, get_origin(returned))
        self._count = len(parameters)
        types = [each.annotation for each in parameters]
        self._validators = [validator_of(each, kinds_in(each)) if edition else None for each in types]
        self._hooked = {at: each for at, each in enumerate(types) if any(map(has_hooks, records_in(each)))}
        """The types of the arguments that decoding may change, by position."""
        self._is_result_hooked = any(map(has_hooks, records_in(returned)))
        self._is_lossy = list(map(is_lossy, types))
        has_encodings = any(encoding_of(each, edition) for each in types)
        self._types = types if any((has_encodings, *self._validators, *self._is_lossy)) else None
        """The types of the arguments. None: msgspec encodes all of them as they are."""
        self._limits = limits_of(parameters, self.title) if edition >= Edition.EFFECTS else None
        is_optional = [_default_of(each) is not msgspec.NODEFAULT for each in parameters]
        is_variadic = any(each.kind in VARIADIC for each in parameters)
        is_plain = is_optional == sorted(is_optional) and not is_variadic  # optional parameters come last
        self._signature = None if is_plain else Signature(parameters)
        """Binds the arguments of a call. None: the constructor of :attr:`arguments` can, which is faster."""
        self._plain_count = self._count if is_plain else None
        """The number of positional arguments that need no binding."""
        self.arguments = msgspec.defstruct(
            name,
            [(each.name, known(each.annotation, edition), _default_of(each)) for each in parameters],
            kw_only=not is_plain,
            array_like=True,
            forbid_unknown_fields=True,
            frozen=True,
            module=self.function.__module__,
        )
        self._decode_arguments = msgspec.msgpack.Decoder(self.arguments, dec_hook=decode_hook).decode
        declared = GenericAlias(tuple, tuple(known(each, edition) for each in types))
        hook = decode_hook if has_encodings else None
        self._decode_all = msgspec.msgpack.Decoder(declared, dec_hook=hook).decode
        self._decode_result = msgspec.msgpack.Decoder(known(returned), dec_hook=decode_hook).decode
        self._order = _preparation(returned, edition)
        """Prepares results for encoding. None: the declared type needs no preparation."""
        self._limits_arguments = self.is_command and any(map(has_any_depth, types))
        self._limits_result = self.is_command and has_any_depth(returned)
        self.run = self._runner(self._order)
        """Calls the method with encoded arguments. Returns the answer, or raises what the method raises.

        With ``waits``, the answer is empty if the result is not true.
        """

    # ---- for the caller ------------------------------------------------------------------------------------

    def has(self, argument: str) -> bool:
        return argument in self.arguments.__struct_fields__

    def accepts(self, value: Any, annotation: Any) -> bool:
        """Whether a value can be sent as an argument of this type."""
        if is_field(value):
            if value.is_required():
                return True
            value = value.get_default(call_default_factory=True)
        try:
            data = ENCODE(encoded(value, annotation))
            msgspec.msgpack.decode(data, type=known(annotation), dec_hook=decode_hook)
        except (TypeError, ValueError, OverflowError, NotImplementedError):
            return False
        return True

    def call(self, arguments: tuple[Any, ...], named: dict[str, Any], for_timer: bool = False) -> bytes:
        """Encodes a call. Raises InvalidArgument if the arguments do not have the declared types."""
        try:
            needs_binding = named or len(arguments) != self._plain_count
            values = self._bound(arguments, named) if needs_binding else arguments
            # Without a call of `_encoded`, which would take a tenth of the time.
            data = ENCODE(values) if self._types is None else self._encoded(values, bool(self._edition))
            sent = self._decode_all(data)
            if self._limits is not None:
                self._limits(sent)
            if self._hooked and not for_timer:  # runs the hooks of the records that dicts stand for
                pairs = zip(values, sent, strict=True)
                data = self._encoded(tuple(old if has_instance(old) else new for old, new in pairs), True)
        except RecursionError:
            if is_on_dedicated_stack():
                raise safe_to_log(InvalidArgument(f"{self.title}: {TOO_DEEP}")) from None
            return LARGE_STACK.run(self.call, arguments, named, for_timer)
        except (TypeError, ValueError, OverflowError, NotImplementedError) as error:
            refused = InvalidArgument(f"{self.title}: {self._explained(error)}")
            reason = redacted(error, "an argument has another type")
            raise safe_to_log(refused, f"{self.title}: {reason}") from None
        if self.raises and not for_timer:  # replaces the MessagePack array header (1 or 3 bytes)
            data = WANTS_DETAILS + self._count.to_bytes(4) + data[1 if self._count < 16 else 3 :]
        return self._start + data

    def call_by_name(self, values: dict[str, Any], for_timer: bool = False) -> bytes:
        """Like :meth:`call`, with one value for each parameter that is given. Raises TypeError if one is missing."""
        arguments, named = self.spread(msgspec.structs.astuple(self.arguments(**values)))
        return self.call(tuple(arguments), named, for_timer)

    def _bound(self, arguments: tuple[Any, ...], named: dict[str, Any]) -> tuple[Any, ...]:
        """Returns one value for each parameter."""
        if self._signature is not None:
            arguments, named = (), self._signature.bind(*arguments, **named).arguments
        return msgspec.structs.astuple(self.arguments(*arguments, **named))

    def _encoded(self, arguments: tuple[Any, ...], keeps_offsets: bool) -> bytes:
        """Encodes one value for each parameter. With ``keeps_offsets``, datetimes keep their UTC offsets."""
        if self._types is None:
            return ENCODE(arguments)
        values = []
        columns = zip(arguments, self._types, self._validators, self._is_lossy, strict=True)
        for each, annotation, validate, lossy in columns:
            prepared = encoded(each if validate is None else validate(each), annotation, self._edition)
            values.append(portable(prepared) if lossy and keeps_offsets else prepared)
        return ENCODE(values)

    def result(self, answer: bytes) -> Any:
        """Returns the result in an answer, or raises the exception that the method raised."""
        content = answer[1:]
        if answer[:1] == RETURNED:
            try:
                try:  # `retry_on_overflow` would cost each call
                    result = self._decode_result(content)
                    if self._is_result_hooked:
                        return as_sent(self.returned, result, msgspec.msgpack.decode(content))
                    return result
                except RecursionError:
                    return LARGE_STACK.run(self._decode_result, content)
            except Exception as error:  # also of a validator
                raise UnreadableResult(
                    f"{self.title} was executed, but this program cannot decode its result: {error}. "
                    "Install the class that the servers have, or correct the declared type of the result"
                ) from error
        match answer[0] if answer else None:
            case Outcome.RAISED:
                name, *sent = retry_on_overflow(msgspec.msgpack.decode, content)
                for declared in self.raises:
                    if declared.__name__ == name and len(sent) == 1:
                        raise from_arguments(declared, *sent)
                    if declared.__name__ == name:
                        raise retry_on_overflow(rebuilt, declared, self._owner, *sent)
                raise CommandFailed(f"{self.title} raised {name}, which this program does not know: {sent}")
            case Outcome.REFUSED:
                raise error_of_refusal(content.decode())
            case Outcome.FAILED:
                raise CommandFailed(content.decode())
        raise CommandFailed(
            f"{self.title}: the servers run another state machine. If they have the object beside the store "
            "(--object NAME=...), name it in the program: client.object(CLASS, NAME)"
        )

    # ---- for the servers -----------------------------------------------------------------------------------

    def values_in(self, data: bytes) -> tuple[Any, ...]:
        """Returns a value for each parameter from encoded arguments. A caller may leave out those with defaults."""
        return msgspec.structs.astuple(self._decode_arguments(data))

    def spread(self, values: Sequence[Any]) -> tuple[list[Any], dict[str, Any]]:
        """Returns the positional and keyword arguments of a call, given a value for each parameter."""
        arguments: list[Any] = []
        named: dict[str, Any] = {}
        for each, value in zip(self.parameters, values, strict=True):
            if each.kind is each.VAR_POSITIONAL:
                arguments += value
            elif each.kind is each.VAR_KEYWORD:
                named.update(value)
            elif each.kind is each.KEYWORD_ONLY:
                named[each.name] = value
            else:
                arguments.append(value)
        return arguments, named

    def _call_as_written(self, replicated: Any, *values: Any) -> Any:
        """Calls a method that has decorators, or parameters that are not positional."""
        arguments, named = self.spread(values)
        if self.decorated is not None:
            return getattr(replicated, self.name)(*arguments, **named)
        return self.function(replicated, *arguments, **named)

    def _runner(self, order: Callable[[Any], Any] | None) -> Callable[..., bytes]:
        """Builds :attr:`run`. ``order`` prepares a result for encoding. The closure avoids slow attribute lookups."""
        function, decode, count = self.function, self._decode_all, self._count
        limits_arguments, limits_result = self._limits_arguments, self._limits_result
        converts_bool = self._edition and is_number(self.returned)
        converts_lazy = self._edition and self.returned not in tuple(SCALARS)
        if self.decorated or any(each.kind > each.POSITIONAL_OR_KEYWORD for each in self.parameters):
            function = self._call_as_written  # for decorators, *args, keyword-only parameters and **kwargs
        sent_as_is = () if order else SCALARS - {bool} if converts_bool else SCALARS
        has_validators = any(self._validators)  # older clients do not validate their arguments
        limits = self._limits

        def run(replicated: Any, data: bytes, waits: bool = False) -> bytes:  # faster than keyword-only
            """Decodes and validates the arguments, calls the method, and encodes its result."""
            if limits_arguments and len(data) > NESTING_MAX and has_deep_arguments(replicated, data):
                return refusal(f"{self.title}: {TOO_DEEP}")
            try:
                values = decode(data)
                if has_validators:
                    check_dataclasses(values)
            except (ValueError, RecursionError):
                try:  # a caller with an older class may leave out arguments with defaults
                    values = self.values_in(data)
                    if has_validators:
                        check_dataclasses(values)
                except (ValueError, RecursionError) as error:
                    if isinstance(error, RecursionError) and not is_on_dedicated_stack():
                        raise
                    return refusal(f"{self.title}: {self._explained(error)}")
            if self._hooked and vars(replicated)["_journal"].edition >= Edition.EFFECTS:
                values = list(values)
                for at, content in enumerate(msgspec.msgpack.decode(data)):
                    if at in self._hooked:
                        values[at] = as_sent(self._hooked[at], values[at], content)
            if limits is not None:
                try:
                    values = limits(values)
                except ValueError as error:
                    return refusal(f"{self.title}: {error}")
            if count == 2:  # faster than `*values`
                first, second = values
                result = function(replicated, first, second)
            elif count == 1:
                result = function(replicated, values[0])
            else:
                result = function(replicated, *values)
            if type(result) in sent_as_is and not waits:
                return RETURNED + ENCODE(result)
            if converts_bool and type(result) is bool:
                result = int(result)
            elif converts_lazy and isinstance(result, LAZY) and not fields_of(result):
                result = list(result)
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

    def in_edition(self, edition: Edition) -> "Method":
        if edition not in self._in_editions:
            self._in_editions[edition] = Method(self._owner, self.name, self._marked, edition)
        return self._in_editions[edition]

    @property
    def has_order(self) -> bool:
        """Whether results are prepared before they are sent, because of their declared type."""
        return self._order is not None

    def _filtered(self, value: Any) -> Any:
        """Removes the fields that some servers lack. Only the replay of old logs overrides this."""
        return value

    def declares(self, error: BaseException) -> bool:
        """Whether the method declares that it raises this exception."""
        return isinstance(error, self.raises)

    def raised(self, error: BaseException, is_strict: bool = False, in_detail: bool = False) -> bytes:
        """Returns the answer for an exception: RAISED if it is declared and can be encoded, otherwise FAILED.

        ``is_strict`` limits the nesting of its arguments. ``in_detail`` also sends its subclass and fields.
        """
        description = type(error).__name__
        hint, is_unsendable = safe_message(error), isinstance(error, NotImplementedError)
        if hint and is_unsendable:  # see `plain_collection`
            description += f" ({hint} or model, and declare the type of the result)"
        for declared in self.raises:
            if isinstance(error, declared):
                try:
                    if in_detail and self.sends_details:
                        data = ENCODE((declared.__name__, *details_of(error, self._filtered)))
                    else:
                        data = ENCODE((declared.__name__, self._filtered(error.args)))
                    if is_strict and len(data) > NESTING_MAX:
                        check_nesting(data)
                    return RAISED + data
                except (TypeError, ValueError, OverflowError, NotImplementedError, RecursionError) as failed:
                    if isinstance(failed, RecursionError) and not is_on_dedicated_stack():
                        return LARGE_STACK.run(self.raised, error, is_strict, in_detail)
                    if in_detail:
                        return self.raised(error, is_strict)
                    description += " with arguments that cannot be sent"
        if hint and not is_unsendable and self._edition >= Edition.EFFECTS:
            description += f" ({hint})"
        message = (
            f"{self.title} raised {description}. The state has not changed. The logs of the servers say where"
        )
        return bytes([Outcome.FAILED]) + message.encode()

    def _explained(self, error: Exception) -> str:
        """Returns an error of msgspec with names of arguments instead of positions."""
        names = self.arguments.__struct_fields__
        return re.sub(r"`\$\[(\d+)\]", lambda match: f"`{names[int(match[1])]}", str(error))


def _default_of(parameter: Parameter) -> Any:
    """Returns a parameter's default as msgspec needs it for a struct field: a mutable one becomes a factory."""
    default = parameter.default
    if parameter.kind in VARIADIC:
        return msgspec.field(default_factory=VARIADIC[parameter.kind])
    if is_field(default):
        factory = partial(default.get_default, call_default_factory=True)
        return msgspec.NODEFAULT if default.is_required() else msgspec.field(default_factory=factory)
    if isinstance(default, list | dict | set | bytearray):
        return msgspec.field(default_factory=partial(deepcopy, default))
    return msgspec.NODEFAULT if default is parameter.empty else default


def has_deep_arguments(replicated: Any, arguments: bytes) -> bool:
    """Whether encoded arguments exceed the nesting limit. Old logs without the strict rules have no limit."""
    return vars(replicated)["_journal"].is_strict and is_too_deep(arguments, NESTING_MAX + 1)


def refusal(message: str) -> bytes:
    """Returns the answer to a call that is not executed."""
    return bytes([Outcome.REFUSED]) + message.encode()


# ---- results -----------------------------------------------------------------------------------------------


def _preparation(returned: Any, edition: Edition) -> Callable[[Any], Any] | None:
    """Returns a function that makes results of a type encodable and sorts their sets. None: they need nothing."""
    if edition and is_lossy(returned):
        return lambda result: portable(_in_order(encoded(result, returned)))
    if encoding := encoding_of(returned, edition):
        prepare = encoding.encode
        return lambda result: _in_order(prepare(result))
    has_sets = any(isinstance(kind, SETS) for kind, _ in fields_in(known(returned, edition)))
    return _in_order if has_sets else None


def plain_collection(value: Any) -> Any:
    """Returns a collection of the state as one that msgspec can encode."""
    if isinstance(value, TrackedDict):
        return value.plain()
    if isinstance(value, TrackedSequence | TrackedSet | deque):
        return list(value)
    raise safe_to_log(NotImplementedError(f"a {type(value).__name__} cannot be sent; use a dataclass"))


ENCODE = msgspec.msgpack.Encoder(enc_hook=plain_collection).encode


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
    for name in names:
        field_setter(type(value))(changed, name, _in_order(getattr(value, name)))
    return changed
