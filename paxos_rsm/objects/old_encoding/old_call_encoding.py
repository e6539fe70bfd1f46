"""The encoding of calls and results up to release 0.3, for old timers, old logs, and the leases of 0.12.0's clients.

The arguments are a list in MessagePack, with one value for each parameter. msgspec decodes them and the result by their
annotations. A server answers such a call in this encoding.
"""

import re
from collections.abc import Callable, Sequence
from copy import copy, deepcopy
from enum import Enum
from functools import partial
from inspect import Parameter, Signature
from types import GenericAlias
from typing import Any, cast

import msgspec
import msgspec.inspect
import msgspec.structs

from paxos_rsm.errors import InvalidArgument
from paxos_rsm.objects.codec.annotations import signature_of
from paxos_rsm.objects.codec.instances import field_setter, fields_of
from paxos_rsm.objects.leasing import Leased
from paxos_rsm.objects.limits import is_field, limit_of
from paxos_rsm.objects.methods import (
    ENCODE,
    LAZY,
    RETURNED,
    WANTS_DETAILS,
    Method,
    has_deep_arguments,
    refusal,
)
from paxos_rsm.objects.old_encoding.encodings import (
    decode_hook,
    encoded,
    encoding_of,
    fields_in,
    has_any_depth,
    is_lossy,
    is_number,
    kinds_in,
    known,
)
from paxos_rsm.objects.old_encoding.frozen_records import (
    as_sent,
    check_dataclasses,
    has_hooks,
    has_instance,
    records_in,
    validator_of,
)
from paxos_rsm.objects.parameters import CallArguments
from paxos_rsm.objects.state.containers import TrackedDict, TrackedSequence, TrackedSet
from paxos_rsm.objects.state.editions import Edition
from paxos_rsm.objects.state.nesting import NESTING_MAX, TOO_DEEP, check_nesting
from paxos_rsm.objects.state.portable import SCALARS, portable
from paxos_rsm.objects.state.safe_messages import redacted, safe_to_log
from paxos_rsm.objects.state.stack import LARGE_STACK, is_on_dedicated_stack

SETS = (msgspec.inspect.SetType, msgspec.inspect.FrozenSetType, msgspec.inspect.AnyType)
"""Types whose values may contain sets."""
PYTHON_SETS = frozenset([set, frozenset])
VARIADIC = {Parameter.VAR_POSITIONAL: tuple, Parameter.VAR_KEYWORD: dict}
"""``*args`` and ``**kwargs`` are each sent as one argument, of this class."""


def old_method(method: Method, edition: Edition = Edition.EFFECTS) -> "OldMethod":
    """Returns a method as an edition has it. Raises InvalidArgument if that edition lacks one of its types."""
    if edition not in method.old_copies:
        try:
            method.old_copies[edition] = OldMethod(method, edition)
        except (TypeError, NameError, AttributeError) as error:
            remedy = "upgrade paxos_rsm in the client and on all servers"
            raise safe_to_log(
                InvalidArgument(f"{method.title} has a type that is new in 0.4.0; {remedy}")
            ) from error
    return cast(OldMethod, method.old_copies[edition])


class OldMethod(Method):
    """A copy of a method with the encoding and the rules of an earlier edition."""

    _advice = ""  # old logs must replay to the same answers

    def __init__(self, method: Method, edition: Edition) -> None:
        """Prepares the encoders and decoders once, so that calls are fast."""
        vars(self).update(vars(method))
        self._edition, self._text_classes = edition, ()
        if not edition:
            self.raises, self.decorated, self.sends_details = self._marked.raises, None, False
            _, self.returned = signature_of(self.function, self._owner)
        name, parameters, returned = self.name, self.parameters, self.returned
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
        self._limits = _limits_of(parameters, self.title) if edition >= Edition.EFFECTS else None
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

    @property
    def old(self) -> Method:
        return old_method(self)

    # ---- for the caller ------------------------------------------------------------------------------------

    def call(self, arguments: Sequence[Any], named: dict[str, Any], for_timer: bool = False) -> bytes:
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

    def _bound(self, arguments: Sequence[Any], named: dict[str, Any]) -> tuple[Any, ...]:
        """Returns one value for each parameter."""
        if self._signature is not None:
            arguments, named = (), self._signature.bind(*arguments, **named).arguments
        return msgspec.structs.astuple(self.arguments(*arguments, **named))

    def _encoded(self, arguments: Sequence[Any], keeps_offsets: bool) -> bytes:
        """Encodes one value for each parameter. With ``keeps_offsets``, datetimes keep their UTC offsets."""
        if self._types is None:
            return ENCODE(arguments)
        values = []
        columns = zip(arguments, self._types, self._validators, self._is_lossy, strict=True)
        for each, annotation, validate, lossy in columns:
            prepared = encoded(each if validate is None else validate(each), annotation, self._edition)
            values.append(portable(prepared) if lossy and keeps_offsets else prepared)
        return ENCODE(values)

    def _result_in(self, content: bytes) -> Any:
        result = self._decode_result(content)
        return (
            as_sent(self.returned, result, msgspec.msgpack.decode(content))
            if self._is_result_hooked
            else result
        )

    def _hint(self, error: BaseException) -> str:
        return (
            super()._hint(error)
            if self._edition >= Edition.EFFECTS or isinstance(error, NotImplementedError)
            else ""
        )

    # ---- for the servers -----------------------------------------------------------------------------------

    def values_in(self, data: bytes) -> tuple[Any, ...]:
        """Returns a value for each parameter from encoded arguments. A caller may leave out those with defaults."""
        return msgspec.structs.astuple(self._decode_arguments(data))

    def spread(self, values: Sequence[Any]) -> CallArguments:
        """Returns the positional and keyword arguments of a call, given a value for each parameter."""
        return self.binding.spread(dict(zip(self.binding.nodes, values, strict=True)))

    def arguments_in(self, data: bytes, *, to_run: bool = False) -> CallArguments:
        values: Sequence[Any] = self.values_in(data)
        if to_run and any(self._validators):
            check_dataclasses(values)
        return self.spread(self._limits(values) if to_run and self._limits else values)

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

    @property
    def has_order(self) -> bool:
        """Whether results are prepared before they are sent, because of their declared type."""
        return self._order is not None

    def _explained(self, error: Exception) -> str:
        """Returns an error of msgspec with names of arguments instead of positions."""
        names = self.arguments.__struct_fields__
        return re.sub(r"`\$\[(\d+)\]", lambda match: f"`{names[int(match[1])]}", str(error))


def _limits_of(parameters: Sequence[Parameter], title: str) -> Callable[[Sequence[Any]], list[Any]] | None:
    """Returns a function that validates a value for each parameter. None: no parameter is constrained."""
    if not any(limits := [limit_of(each, title) for each in parameters]):
        return None
    return lambda values: [limit(each) if limit else each for limit, each in zip(limits, values, strict=True)]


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
