"""The base of all type nodes.

A node *dumps* a value to *content*, which msgspec writes as MessagePack, and *loads* the value from decoded content.
Content never chooses a class: a tag only selects among the declared members of a union.
"""

from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator, Mapping
from functools import cached_property
from types import MappingProxyType
from typing import Any, Protocol

import msgspec

from paxos_rsm.objects.codec.json_places import JsonPlace, WrongJson, explained, json_in
from paxos_rsm.objects.codec.models import ANNOTATED
from paxos_rsm.objects.codec.subclasses import lost_behaviour

PACK = msgspec.msgpack.Encoder().encode
UNPACK = msgspec.msgpack.Decoder().decode
TEXT_LEVELS = 6
"""Levels of a type that its text shows. A type may contain itself."""


class WrongValue(TypeError):
    """A value or its content does not fit the declared type."""

    def __init__(self, reason: str, safe_reason: str = "") -> None:
        """Pass ``safe_reason`` for the server's log if ``reason`` may contain user data."""
        super().__init__(reason)
        self.reason, self.safe_reason = reason, safe_reason or reason
        self.path = ""
        self.field = ""
        """The innermost field, as ``Class.name``."""

    def inside(self, step: str, field: str = "") -> "WrongValue":
        """Prepends ``step``, such as ``.name``, to the error's path as it leaves a nested value. Returns the error."""
        self.path, self.field = step + self.path, self.field or field
        return self

    def __str__(self) -> str:
        root = "$" if self.path.startswith((".", "[")) else ""
        return f"{self.reason} - at `{root}{self.path}`" if self.path else self.reason


class NotAgreed(BaseException):
    """A call uses a field, type or method that some servers lack, so it must not take effect.

    It derives from BaseException, so that ``except Exception`` in the user's command cannot swallow it.
    """


class Writing(msgspec.Struct):
    """Options for ``TypeNode.dump``, which depend on whether the value is sent in a call or stored in the state."""

    is_call: bool = False
    """Whether the reader may have another version of the type. The state is read with the type in the log."""
    is_argument: bool = False
    """Whether the receiver must refuse the call rather than drop a field that it lacks."""
    is_trusted: bool = False
    """Whether the values are stored already, so that nothing may be refused that can be written."""
    seen: dict[int, Any] | None = None
    """The mutable values so far, by id. None: they may occur twice."""
    skips_defaults: bool = False
    """Whether to leave out the entries of a defaultdict that equal its default."""
    takes_subclasses: bool = False
    """Whether a record of an unlisted subclass is written as its base, even if it loses something."""
    keeps_meaning: bool = False
    """Whether to refuse a conversion that merges two keys, or that renames an enum member or a record."""
    factories: int = 0
    """The number of default factories whose result contains the value."""

    @property
    def keeps_fields(self) -> bool:
        """Whether to refuse a key that a record does not declare. Results and the values of old logs only drop it."""
        return self.is_argument or (self.keeps_meaning and not self.is_call)

    def check_behaviour(self, collection: Any) -> None:
        """Raises WrongValue if a record that a command stores has a collection with custom item methods."""
        if self.keeps_meaning and self.seen is not None and (problem := lost_behaviour(collection)):
            raise WrongValue(problem)

    def claim(self, value: Any) -> None:
        """Records a mutable value in ``seen``, if that is enabled. Raises WrongValue if it is already there.

        One object in two places would be loaded as two independent copies.
        """
        if (seen := self.seen) is not None:
            if id(value) in seen:
                what = value.__class__.__name__
                raise WrongValue(f"one {what} is in two places of the state; store a deep copy")
            seen[id(value)] = value


FOR_CALL, FOR_COMMAND = Writing(is_call=True, keeps_meaning=True), Writing(keeps_meaning=True)
FOR_ARGUMENT = Writing(is_call=True, is_argument=True, keeps_meaning=True)
FOR_STATE, TRUSTED = Writing(), Writing(is_trusted=True)


class NodeForm(msgspec.Struct, array_like=True):
    """A node in the log. A type is a list of them, which begins with its root."""

    kind: str
    name: str
    is_mutable: bool
    parts: dict[str, int]
    """The position of each part in the list."""
    details: dict[str, str]
    """The members of an enum, the values of a Literal, or the required fields of a record."""


class Narrowing(Protocol):
    """What a node needs of ``agreement.Agreement``, which documents the members."""

    forms: list[NodeForm]
    lacking: dict[str, bool]

    def narrowed(self, node: "TypeNode", position: int) -> "TypeNode": ...


class OtherType(TypeError):
    """A declared type cannot read all values of the type in the log. Without a message, the caller names the place."""


class TypeNode(ABC):
    """Encodes, decodes and checks the values of one declared type. ``parts`` has the nodes of its fields or elements.

    State, calls and JSON share these nodes, so that they agree on the meaning of a type. Invariant: a value of the
    declared type is equal after :meth:`dump` and :meth:`load`, or :meth:`dump` raises.

    A type may contain itself, so its parts may be incomplete during construction. Whatever depends on them is computed
    at the first use.
    """

    kind = "value"
    parts: Mapping[str, "TypeNode"] = MappingProxyType({})
    can_change = False
    """Whether a value can change in place, apart from its parts."""
    is_logged_as_frozen = False
    """Whether only this server's class has parts that can change."""
    is_whole = False
    """Whether the state keeps a collection as one value, like a mutable record."""
    dumps_as_is: type | None = None
    """The class whose values :meth:`dump` returns unchanged, if any. Loops test it to save a call."""
    loads_as_is: type | None = None
    scalars: frozenset[type] = frozenset()
    """The classes of its decoded content. Empty: it is an array or a map."""
    limits: tuple[msgspec.Meta, ...] = ()

    def __init__(self, cls: Any) -> None:
        self.cls = cls
        self.name: str = cls.__name__
        self.classes: tuple[type, ...] = (cls,)
        """The classes of the values that need no conversion."""

    @abstractmethod
    def dump(self, value: Any, writing: Writing) -> Any:
        """Converts a value to *content*, the plain data that MessagePack encodes.

        Raises WrongValue if the value does not fit the type, and NotAgreed if it fits only this server's wider type.
        """

    @abstractmethod
    def load(self, content: Any) -> Any:
        """Reverses :meth:`dump`. Raises WrongValue. It checks no constraints."""

    @abstractmethod
    def to_json(self, value: Any, place: JsonPlace) -> Any:
        """Returns a value as plain JSON."""

    @abstractmethod
    def _from_json(self, content: Any, place: JsonPlace) -> Any:
        """Reverses :meth:`to_json`. It may raise any exception."""

    def dump_all(self, values: list[Any], writing: Writing) -> list[Any]:
        """Dumps several values, which may be faster. It may return the same list."""
        return values if are_all(values, self.dumps_as_is) else [self.dump(each, writing) for each in values]

    def load_all(self, contents: list[Any]) -> list[Any]:
        return contents if are_all(contents, self.loads_as_is) else [self.load(each) for each in contents]

    def converted(self, value: Any, writing: Writing = FOR_CALL) -> Any:
        """Returns a copy of a value, as a receiver would get it."""
        return self.load(UNPACK(PACK(self.dump(value, writing))))

    def _load_tagged(self, content: Any) -> Any:
        """Loads ``{tag: content}``, which a sender writes if it declares a union where the receiver has only this type.

        Raises WrongValue if there is no tag, or if the tag names another type.
        """
        if (tag := tag_of(content)) is None:
            raise self.unexpected(content)
        if tag.decode(errors="replace") not in (self.name, self.text()):
            raise WrongValue(f"Expected `{self.name}`, got `{tag[:100].decode(errors='replace')}`")
        return self.load(content[tag])

    def unexpected(self, value: Any) -> WrongValue:
        """Returns the error for a value of the wrong type. It names the value's class, and contains no user data."""
        return WrongValue(
            f"Expected `{self.name}`, got `{'None' if value is None else value.__class__.__name__}`"
        )

    # ---- the tree ------------------------------------------------------------------------------------------

    def walk(self, where: str = "") -> Iterator[tuple["TypeNode", str]]:
        """Yields ``(node, field)`` once for each node of this type tree, breadth first.

        ``field`` is the nearest enclosing record field, as ``Class.name``, or ``where`` outside of any record.
        """
        queue, seen = [(self, where)], {self}
        for node, field in queue:
            yield node, field
            for label, part in node.parts.items():
                if part not in seen:
                    seen.add(part)
                    queue.append((part, node.field_title(label) or field))

    def field_title(self, _label: str) -> str:
        """Returns ``Class.name`` for the part with this label if this node is a record, or else an empty string."""
        return ""

    def text(self, levels: int = TEXT_LEVELS) -> str:
        """Returns the type as text, which is the same in all versions of Python."""
        parts = [each.text(levels - 1) for each in self.parts.values()] if levels else []
        return f"{self.name}[{', '.join(parts)}]" if parts else self.name

    @cached_property
    def is_mutable(self) -> bool:
        """Whether any part of a value can change in place."""
        return any(node.can_change for node, _ in self.walk())

    @cached_property
    def has_any_depth(self) -> bool:
        """Whether the type may be recursive, so that the nesting of its values must be checked.

        The test is conservative: it is true whenever a node that has parts occurs twice in the tree.
        """
        nested = [self, *(part for node, _ in self.walk() for part in node.parts.values() if part.parts)]
        return len(set(nested)) < len(nested)

    def problem(self) -> str:
        """Returns why values of this type cannot be encoded, with a remedy. Empty: they can."""
        return ""

    def problems(self, where: str) -> Iterator[str]:
        """Yields a message for each unsupported type in the tree, prefixed with ``where`` and the declaring field."""
        for node, field in self.walk(where):
            if problem := node.problem():
                yield f"{where}: {problem}" if field == where else f"{where}: {field}: {problem}"

    # ---- forms ---------------------------------------------------------------------------------------------

    def details(self) -> dict[str, str]:
        """Returns what the log records about this type besides its name and parts, such as the members of an enum."""
        return {"whole": ""} if self.is_whole else {}

    def narrow(self, form: NodeForm, agreement: Narrowing) -> None:
        """Restricts this node, in place, to the logged type ``form``. ``Agreement.narrowed`` calls it on a copy.

        Raises OtherType if the node cannot represent all values of the logged type.
        """
        if self.parts.keys() != form.parts.keys():
            raise OtherType
        self.is_whole = "whole" in form.details
        self.parts = {
            label: agreement.narrowed(each, form.parts[label]) for label, each in self.parts.items()
        }

    # ---- constraints ---------------------------------------------------------------------------------------

    def has_constraints(self) -> bool:
        """Whether this node itself, apart from its parts, has anything for :meth:`check` to enforce."""
        return bool(self.limits)

    @cached_property
    def is_constrained(self) -> bool:
        """Whether any node of the tree has constraints."""
        return any(node.has_constraints() for node, _ in self.walk())

    def check(self, value: Any) -> None:
        """Raises an exception if a loaded value, apart from its parts, violates a constraint."""
        if self.limits:
            self._limited.decode(PACK([None] * len(value) if self.parts else value))

    @cached_property
    def _limited(self) -> Any:
        """A decoder that enforces ``limits``. It checks a collection as a list, because only the length matters."""
        return msgspec.msgpack.Decoder(ANNOTATED[list if self.parts else self.cls, *self.limits])

    def parts_of(self, _value: Any) -> Iterable[tuple[str, "TypeNode", Any]]:
        """Returns ``(step, node, child)`` for each field or element of a value. ``step`` is its path, as in ``[0]``."""
        return ()

    def check_all(self, value: Any, *, only_scalars: bool = False) -> None:
        """Raises WrongValue if a loaded value or one of its parts violates a constraint."""
        try:
            if not (only_scalars and self.parts):
                self.check(value)
        except (RecursionError, MemoryError):
            raise
        except Exception as error:  # also of a validator
            raise WrongValue(str(error), f"this {self.name} violates a constraint") from None
        for step, node, part in self.parts_of(value):
            try:
                if node.is_constrained:
                    node.check_all(part, only_scalars=only_scalars)
            except WrongValue as error:
                raise error.inside(step, self.field_title(step[1:])) from None

    # ---- JSON ----------------------------------------------------------------------------------------------

    def from_json(self, content: Any, place: JsonPlace) -> Any:
        """Reverses :meth:`to_json`. Raises WrongJson. In a dump, a violated constraint only adds a warning."""
        try:
            value = self._from_json(content, place)
            try:
                self.check(value)
            except (TypeError, ValueError) as error:
                if place.dump is None:
                    raise
                place.dump.warnings.append(explained(error, place.path))
        except (WrongJson, RecursionError, MemoryError):
            raise
        except Exception as error:  # also of a constructor
            raise WrongJson(explained(error, place.path)) from None
        return value

    def from_text(self, text: str, place: JsonPlace) -> Any:
        """Reads JSON text, or else takes the text as a string. Raises WrongJson."""
        try:
            return self.from_json(json_in(text), place)
        except ValueError as error:
            try:
                return self.from_json(text, place)
            except WrongJson:
                if isinstance(error, WrongJson):
                    raise error from None
                if text.startswith(("[", "{")):
                    raise WrongJson(f"{place.path}: this is no JSON: {error}") from None
                raise


class UnsupportedNode(TypeNode):
    """A type that cannot be encoded. A class that a cluster already uses may have one, and only its calls fail."""

    def __init__(self, problem: str) -> None:
        super().__init__(object)
        self.classes, self._problem = (), problem

    def problem(self) -> str:
        return self._problem

    def _refuse(self, *_: Any, **_named: Any) -> Any:
        raise WrongValue(self._problem)

    dump = load = to_json = _from_json = _refuse


def tag_of(content: Any) -> bytes | None:
    """Returns the tag of a union's content, which is ``{tag: content}``. No other map has bytes as a key."""
    if type(content) is dict and len(content) == 1 and type(tag := next(iter(content))) is bytes:
        return tag
    return None


def are_all(values: Iterable[Any], cls: type | None) -> bool:
    """Whether every value has exactly the class ``cls``. False if ``cls`` is None."""
    return cls is not None and {cls}.issuperset(map(type, values))
