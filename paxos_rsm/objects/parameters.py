"""Binds the arguments of a call as Python does: keywords by name, and the others by position."""

from collections.abc import Callable, Hashable, Mapping, Sequence
from copy import deepcopy
from functools import lru_cache, partial
from inspect import Parameter, Signature
from typing import Any, NamedTuple, TypeAlias, get_args

from paxos_rsm.objects.codec.in_place import IN_PLACE, as_in_place, with_in_place
from paxos_rsm.objects.codec.node import FOR_ARGUMENT, TypeNode, WrongValue
from paxos_rsm.objects.codec.records import TypedDictNode
from paxos_rsm.objects.limits import is_field, limit_of

CallArguments: TypeAlias = tuple[Sequence[Any], dict[str, Any]]
"""The positional and the keyword arguments of a call."""
BINDINGS_MAX = 64
"""Number of ways to call a method whose binding is cached."""


class UnknownArgument(WrongValue):
    """A call has an argument for which the method has no parameter."""


class _Receiver(NamedTuple):
    """The parameter that gets one argument."""

    name: str
    node: TypeNode
    limit: Callable[[Any], Any] | None = None


class MethodParameters:
    """The parameters of a method after ``self``."""

    def __init__(self, declared: Sequence[Parameter], read: Callable[[Any], TypeNode], title: str) -> None:
        """``read`` returns the type node for an annotation, and ``title`` names the method in warnings."""
        self._declared = declared
        self.nodes = {each.name: read(each.annotation) for each in declared}
        """Their types. That of ``*args`` is a tuple, and that of ``**kwargs`` a dict."""
        self._positional: list[_Receiver] = []
        self._keywords: dict[str, _Receiver] = {}
        self._variadic: dict[int, _Receiver] = {}
        self._required: list[str] = []
        self._factories: dict[str, Callable[[], Any]] = {}
        """For the defaults that Python cannot supply: ``Field(...)``, and values that a call could change."""
        for each in declared:
            self._add(each, self.nodes[each.name], title)
        receivers = [*self._positional, *self._keywords.values(), *self._variadic.values()]
        self.are_constrained = any(each.limit or each.node.is_constrained for each in receivers)
        self._with_collections = {each.node for each in receivers if _has_collections(each.node)}
        """The types of the arguments that may contain a list, deque or set."""
        is_simple = len(self._positional) == len(declared) and not self.are_constrained
        self.as_is = [each.node.dumps_as_is for each in self._positional] if is_simple else None
        """The classes of a complete list of arguments that needs no binding, conversion or check."""
        self._bind = lru_cache(BINDINGS_MAX)(self._receivers)

    def _add(self, parameter: Parameter, node: TypeNode, title: str) -> None:
        """Registers a parameter: how it can be passed, whether it is required, and its default."""
        name, kind, default = parameter.name, parameter.kind, parameter.default
        if kind is Parameter.VAR_KEYWORD and isinstance(node, TypedDictNode):  # `Unpack[...]`
            self._keywords |= {key: _Receiver(key, each) for key, each in node.parts.items()}
            self._required += sorted(node.required_keys)
            return
        if kind in (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD):
            at = int(kind is Parameter.VAR_KEYWORD)
            limit = limit_of(parameter.replace(annotation=get_args(parameter.annotation)[at]), title)
            self._variadic[kind] = _Receiver(name, list(node.parts.values())[at], limit)
            return
        receiver = _Receiver(name, node, limit_of(parameter, title))
        if kind is not Parameter.KEYWORD_ONLY:
            self._positional.append(receiver)
        if kind is not Parameter.POSITIONAL_ONLY:
            self._keywords[name] = receiver
        if default is Parameter.empty or (is_field(default) and default.is_required()):
            self._required.append(name)
        elif is_field(default):
            self._factories[name] = partial(default.get_default, call_default_factory=True)
        elif not isinstance(default, Hashable) or (
            type(default) is node.cls is not object and node.is_mutable
        ):
            self._factories[name] = partial(deepcopy, default)

    def _receivers(self, count: int, *keywords: str) -> list[_Receiver]:
        """Returns the parameter for each of ``count`` positional arguments, and for each keyword."""
        receivers = self._positional[:count]
        if count > len(receivers):
            if Parameter.VAR_POSITIONAL not in self._variadic:
                raise UnknownArgument("Extra positional arguments provided")
            receivers += [self._variadic[Parameter.VAR_POSITIONAL]] * (count - len(receivers))
        for name in keywords:
            if (receiver := self._keywords.get(name) or self._variadic.get(Parameter.VAR_KEYWORD)) is None:
                raise UnknownArgument(f"Unexpected keyword argument {name[:100]!r}")
            if receiver in receivers[:count]:
                raise WrongValue(f"Argument {name!r} given by name and position")
            receivers.append(receiver)
        for name in self._required:
            if all(each.name != name for each in receivers):
                raise WrongValue(f"Missing required argument {name!r}")
        return receivers

    def dump(self, arguments: Sequence[Any], named: dict[str, Any]) -> list[Any]:
        """Returns the content of each positional and then each keyword argument. Raises WrongValue."""
        contents = [*arguments, *named.values()]
        for at, (name, node, _) in enumerate(self._bind(len(arguments), *named)):
            try:
                if type(contents[at]) is not node.dumps_as_is:
                    contents[at] = node.dump(contents[at], FOR_ARGUMENT)
            except WrongValue as error:
                raise error.inside(name) from None
        return contents

    def load(self, contents: list[Any], keywords: Sequence[str], *, to_run: bool) -> CallArguments:
        """Reverses :meth:`dump`. ``to_run`` also applies constraints and defaults. Raises TypeError or ValueError."""
        values, count = contents.copy(), len(contents) - len(keywords)
        if count < 0:
            raise WrongValue("a keyword has no argument")
        for at, (name, node, limit) in enumerate(self._bind(count, *keywords)):
            try:
                if to_run and node in self._with_collections:
                    values[at] = with_in_place(node.load, values[at])
                elif type(values[at]) is not node.loads_as_is:
                    values[at] = node.load(values[at])
                if to_run and node.is_constrained:
                    node.check_all(values[at])
            except WrongValue as error:
                raise error.inside(name) from None
            if to_run and limit:
                values[at] = as_in_place(limit(values[at]))
        arguments, named = (
            values[:count],
            dict(zip(keywords, values[count:], strict=True)) if keywords else {},
        )
        if to_run and self._factories:
            self._add_defaults(arguments, named)
        return arguments, named

    def _add_defaults(self, arguments: list[Any], named: dict[str, Any]) -> None:
        """Adds, in place, the defaults that must be created for each call: mutable values and pydantic's ``Field``."""
        for each in self._declared[min(len(arguments), len(self._positional)) :]:
            factory = self._factories.get(each.name)
            if each.kind is each.POSITIONAL_ONLY:
                arguments.append(as_in_place(factory()) if factory else each.default)
            elif factory and each.name not in named:
                named[each.name] = as_in_place(factory())

    def by_name(self, arguments: Sequence[Any], named: dict[str, Any]) -> dict[str, Any]:
        """Maps parameter names to the arguments of a valid call. Omitted parameters are left out."""
        values: dict[str, Any] = {}
        rest = dict(named)
        for at, each in enumerate(self._declared):
            if each.kind is each.VAR_KEYWORD:
                values[each.name] = rest
            elif each.kind is not each.KEYWORD_ONLY and at < len(arguments):
                values[each.name] = (
                    tuple(arguments[at:]) if each.kind is each.VAR_POSITIONAL else arguments[at]
                )
            elif each.name in rest and each.name in self._keywords:
                values[each.name] = rest.pop(each.name)
        return values

    def for_wrappers(self, wrappers: Sequence[Signature], given: CallArguments) -> CallArguments:
        """Returns the ``given`` arguments in a form that the method's decorators accept.

        A wrapper such as ``wrapper(self, *args)`` takes no keywords. The arguments and defaults are then passed by
        position, if that wrapper accepts them that way. Otherwise they are unchanged.
        """
        if not (refusing := [each for each in wrappers if not _takes(each, *given)]):
            return given
        positional = self._declared[: len(self._positional)]
        defaults = {each.name: each.default for each in positional if each.default is not each.empty}
        by_position = self.spread(defaults | self.by_name(*given))
        return by_position if _takes(refusing[0], *by_position) else given

    def spread(self, values: Mapping[str, Any]) -> CallArguments:
        """Reverses :meth:`by_name`. Arguments are positional up to the first one that is omitted."""
        arguments: list[Any] = []
        named: dict[str, Any] = {}
        for at, each in enumerate(self._declared):
            if each.name not in values:
                continue
            if each.kind is each.VAR_KEYWORD:
                named.update(values[each.name])
            elif each.kind is each.KEYWORD_ONLY or at != len(arguments):
                named[each.name] = values[each.name]
            else:
                arguments += values[each.name] if each.kind is each.VAR_POSITIONAL else [values[each.name]]
        return arguments, named


def _has_collections(root: TypeNode) -> bool:
    return any(cls in IN_PLACE for node, _ in root.walk() for cls in node.classes)


def _takes(wrapper: Signature, arguments: Sequence[Any], named: dict[str, Any]) -> bool:
    """Whether a method with the signature ``wrapper`` accepts these arguments after ``self``."""
    try:
        wrapper.bind(None, *arguments, **named)
    except TypeError:
        return False
    return True
