"""The nodes of *records*: dataclasses, attrs classes, structs, models, named tuples, plain classes and TypedDicts.

Loading sets the fields directly, so constructors, converters and validators run once, as in plain Python. A *hook*,
such as ``__post_init__``, runs again only to derive the attributes that are not fields, and cannot change a field.
"""

from collections import deque
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import suppress
from dataclasses import MISSING
from functools import cached_property
from inspect import getattr_static, ismemberdescriptor
from itertools import repeat
from operator import itemgetter
from typing import Any

import msgspec
from msgspec import UNSET
from msgspec.structs import asdict

from paxos_rsm.objects.codec.annotations import parameters_of
from paxos_rsm.objects.codec.instances import (
    CACHED_HASH,
    caches_hash,
    can_replace,
    declared_default,
    default_of,
    field_setter,
    hook_of,
    instance_with,
    is_frozen,
    is_named_subclass,
    is_record,
)
from paxos_rsm.objects.codec.json_places import JsonPlace, WrongJson, with_floats
from paxos_rsm.objects.codec.models import check_constraints, constraints_of, is_model, pydantic_fields
from paxos_rsm.objects.codec.node import (
    FOR_ARGUMENT,
    FOR_CALL,
    PACK,
    TEXT_LEVELS,
    TRUSTED,
    UNPACK,
    Narrowing,
    NodeForm,
    NotAgreed,
    OtherType,
    TypeNode,
    Writing,
    WrongValue,
    are_all,
    tag_of,
)

UNSET_FIELDS, CLASS_NAME, DERIVES = "", 0, 1
"""Keys besides the fields: a model's unset fields, the class in a call, and whether a mutable record needs its hook."""
AT_DEFAULT = 2
"""The key, in an argument, of the list of fields that have their defaults. A receiver may lack only those.

Their values are sent too, because the receiver may have other defaults. Calls in old logs lack this key.
"""


ROWS_MIN = 8
"""Number of records from which it is faster to convert them field by field."""
_NEW, _SET = object.__new__, object.__setattr__


class RecordNode(TypeNode):
    """A class with fields. The content is a map from their names, in alphabetical order."""

    kind = "record"
    parts: dict[str, TypeNode]
    retired: Collection[str] = ()
    """The fields that an argument may still have, as ``Class.name``, among other retired names."""

    def __init__(self, cls: Any, arguments: Collection[TypeNode] = ()) -> None:
        """``arguments`` are those of a generic class. The reader adds the fields afterwards."""
        super().__init__(cls)
        self.parts, self.arguments = {}, arguments
        self.name = self.name.partition("[")[0]  # pydantic adds the arguments
        self.title: str = cls.__qualname__.partition("[")[0]
        self.can_change = self._is_settable = not is_frozen(cls)
        self.kind = self.kind if self.can_change else f"frozen {self.kind}"
        self._hook = hook_of(cls)
        self._withheld: Collection[str] = ()
        """The fields that some servers lack. They may only have their defaults, and are not written."""
        self._required: Collection[str] = ()
        """The fields that some servers require, and this class does not."""

    @cached_property
    def _dumpers(self) -> list[tuple[str, Any, Any]]:
        """``(name, class that needs no conversion, dump function)`` for each field that all servers have."""
        agreed = sorted(self.parts.keys() - self._withheld)
        return [(name, self.parts[name].dumps_as_is, self.parts[name].dump) for name in agreed]

    @cached_property
    def _loaders(self) -> list[tuple[str, Any, Any]]:
        """``(name, class that needs no conversion, load function)`` for each field."""
        return [(name, node.loads_as_is, node.load) for name, node in self.parts.items()]

    @cached_property
    def _constant_defaults(self) -> list[tuple[str, Any]]:
        """``(name, default)`` for each field that a deployment could have added."""
        defaults = []
        for name in self.parts:
            with suppress(TypeError):
                defaults.append((name, default_of(self.cls, name)))
        return defaults

    def _at_default(self, value: Any) -> list[str]:
        """Returns the fields of a record that have their defaults."""
        names = []
        for name, default in self._constant_defaults:
            field = getattr(value, name, UNSET)
            if not isinstance(field, type(default)):
                continue  # a user's __eq__ may fail for another class
            if field is default or field == default:
                names.append(name)
        return names

    @cached_property
    def _expected(self) -> frozenset[str]:
        """Names of the attributes that an instance may have without losing data when it is encoded.

        These are its fields, its caches, and the ``__orig_class__`` that ``Box[int](...)`` sets.
        """
        cached = [
            name
            for name in dir(self.cls)
            if isinstance(getattr_static(self.cls, name, None), cached_property)
        ]
        return frozenset([*self.parts, *cached, "__orig_class__", CACHED_HASH])

    @cached_property
    def _other_slots(self) -> list[str]:
        """Names of the slots that are not fields, and whose values would therefore not be encoded.

        It ignores the extra slots of attrs classes, which are caches, and dunder names such as pydantic's.
        """
        names = (
            []
            if hasattr(self.cls, "__attrs_attrs__")
            else [each for each in dir(self.cls) if each[:2] != "__"]
        )
        return [
            each
            for each in names
            if each not in self.parts and ismemberdescriptor(getattr_static(self.cls, each, None))
        ]

    @cached_property
    def is_simple(self) -> bool:
        """Whether all fields live in the instance's ``__dict__``, so that fast paths may read and replace that dict."""
        members = [getattr_static(self.cls, name, None) for name in (*self.parts, *self._other_slots)]
        has_descriptors = any(hasattr(each, "__set__") for each in members)
        return (
            type(self) is RecordNode
            and bool(self.cls.__dictoffset__)
            and not has_descriptors
            and not issubclass(self.cls, Exception | dict)
            and not caches_hash(self.cls)
        )

    @cached_property
    def is_flat(self) -> bool:
        """Whether the fields are immutable values in ``__dict__``, so that a shallow copy of it reveals any change."""
        has_dict = self.is_simple or is_model(self.cls)
        return has_dict and not any(each.is_mutable for each in self.parts.values())

    def fast_decoder(self) -> Callable[[Any], Any] | None:
        """Returns a function that decodes stored bytes to a record, letting msgspec convert the fields.

        Returns None unless the record is simple and mutable, and all its fields are scalars that msgspec supports.
        """
        types: dict[str, Any] = {name: node.dumps_as_is for name, node in self.parts.items()}
        if not self.is_simple or not self._is_settable or None in types.values():
            return None
        decode, cls = msgspec.msgpack.Decoder(msgspec.defstruct(self.name, types.items())).decode, self.cls

        def decoded(data: Any) -> Any:
            try:
                _SET(record := _NEW(cls), "__dict__", asdict(decode(data)))
            except msgspec.ValidationError:  # a field is new
                return self.load(UNPACK(data))
            return record

        return decoded

    # ---- dumping -------------------------------------------------------------------------------------------

    def dump(self, value: Any, writing: Writing) -> Any:
        """Dumps a record as a map of the fields that all servers have. In a call, the map also names the class.

        Raises WrongValue if a field is invalid or missing, an attribute would be lost, or a mutable record is stored
        twice. Raises NotAgreed if some servers' class could not represent the record.
        """
        if type(value) is not self.cls:
            value = self._convert(value, writing)
        if self._is_settable and (seen := writing.seen) is not None:
            if id(value) in seen:  # saves the call, which then raises
                writing.claim(value)
            seen[id(value)] = value
        content: dict[Any, Any] = {CLASS_NAME: self.name} if writing.is_call else {}
        try:
            for name, as_is, dump in self._dumpers:
                if type(field := getattr(value, name, UNSET)) is as_is:
                    content[name] = field
                elif field is not UNSET:
                    content[name] = dump(field, writing)
                elif not self._may_lack(name):
                    raise WrongValue("the field has no value")
        except WrongValue as error:
            raise error.inside(f".{name}", self.field_title(name)) from None
        if writing.is_argument:
            content[AT_DEFAULT] = self._at_default(value)
        if not writing.is_trusted:
            if self._withheld or self._required:
                self._check_agreed(value)
            if not (self.is_simple and self._expected.issuperset(value.__dict__)):
                self._check_others(value, content, writing)
        return content

    def dump_all(self, values: list[Any], writing: Writing) -> list[Any]:
        """Dumps a list of records. For many simple ones, it converts one field of all records at a time, for speed."""
        is_regular = len(values) >= ROWS_MIN and self.is_simple and not (self._withheld or self._required)
        rows = list(map(vars, values)) if is_regular and are_all(values, self.cls) else []
        if set(map(len, rows)) != {len(self.parts)} or not (columns := _columns(rows, sorted(self.parts))):
            return super().dump_all(values, writing)
        for value in values if self._is_settable and writing.seen is not None else ():
            writing.claim(value)
        contents: dict[Any, Any] = {CLASS_NAME: repeat(self.name)} if writing.is_call else {}
        try:
            for name, column in columns.items():
                contents[name] = self.parts[name].dump_all(column, writing)
        except WrongValue as error:
            raise error.inside(f".{name}", self.field_title(name)) from None
        if writing.is_argument:
            contents[AT_DEFAULT] = map(self._at_default, values)
        return _rows(contents)

    def _may_lack(self, name: str) -> bool:
        """Whether a record may have no value for this field.

        That holds for attributes of a plain class, fields that the constructor does not take, and fields whose default
        is UNSET.
        """
        is_set_later = not is_record(self.cls) or not (is_model(self.cls) or name in parameters_of(self.cls))
        return is_set_later or declared_default(self.cls, name)[0] is UNSET

    def _convert(self, value: Any, writing: Writing) -> Any:
        """Returns a record that can be dumped in place of ``value``, which does not have exactly the declared class.

        A dict of fields goes through the constructor. An instance of an equivalent class is returned unchanged. Raises
        WrongValue if the value cannot stand for a record, or would lose data.
        """
        if writing.takes_subclasses and isinstance(value, self.cls):
            return value
        if writing.seen is None:  # otherwise the command has gone on using the value
            if isinstance(value, Mapping | list) or type(value) is tuple:
                try:
                    return self._validated(value, writing)
                except (WrongValue, RecursionError, MemoryError):
                    raise
                except Exception as error:  # of the constructor
                    raise WrongValue(str(error), f"the constructor of {self.name} failed") from None
            loses_its_class = writing.is_argument and is_named_subclass(type(value), self.cls)
            if not loses_its_class and can_replace(self.cls, type(value)):
                return value
        if isinstance(value, self.cls):
            name = type(value).__name__
            raise WrongValue(
                f"expected {self.name}, got {name}; list the subclass, as in `{self.name} | {name}`"
            )
        raise self.unexpected(value)

    def _validated(self, fields: Any, writing: Writing) -> Any:
        """Creates a record from a dict of fields, by converting each to its type and calling the constructor."""
        values = {}
        for name, each in self._by_name(fields).items():
            if name in self.parts:
                values[name] = self.parts[name].converted(
                    each, FOR_ARGUMENT if writing.keeps_fields else FOR_CALL
                )
            elif writing.keeps_fields:
                raise self._undeclared(name)
        return self.constructed(values)

    def _undeclared(self, key: Any) -> WrongValue:
        remedy = "remove or declare it"
        return WrongValue(
            f"{self.name} has no key {key!r}; {remedy}", f"{self.name} does not declare a key; {remedy}"
        )

    def _by_name(self, fields: Any) -> dict[str, Any]:
        """Returns the given ``fields`` as a dict by field name. Resolves aliases, and drops a struct's tag.

        ``fields`` is a mapping. For a named tuple or a struct, it may also be a sequence in the order of the fields.
        """
        if isinstance(fields, list | tuple) and issubclass(self.cls, tuple | msgspec.Struct):
            keys = [*self._tag, *self.parts]
            fields = dict(zip(keys, fields, strict=len(fields) > len(keys)))  # too many elements raise
        if not isinstance(fields, Mapping):
            raise self.unexpected(fields)
        pairs: Any = [
            pair for pair in fields.items() if pair not in self._tag.items() and pair[0] != UNSET_FIELDS
        ]
        return {key if key in self.parts else self._aliases.get(key) or key: each for key, each in pairs}

    def constructed(self, values: dict[str, Any]) -> Any:
        """Creates a record with its constructor, and then sets the fields that the constructor does not take."""
        parameters = parameters_of(self.cls)
        aliases = {each.name: each.alias for each in getattr(self.cls, "__attrs_attrs__", ())}
        aliases |= {name: key for key, name in self._aliases.items() if key in parameters}
        arguments = {
            key: each for name, each in values.items() if (key := aliases.get(name, name)) in parameters
        }
        for name, each in parameters.items():
            is_variadic = each.kind in (each.VAR_POSITIONAL, each.VAR_KEYWORD)
            if name not in arguments and each.default is each.empty and not is_variadic:
                raise _missing(name)
        record = self.cls(**arguments)
        for name in [name for name in values if aliases.get(name, name) not in parameters]:
            field_setter(self.cls)(record, name, values[name])
        return record

    def _check_agreed(self, value: Any) -> None:
        """Raises NotAgreed if servers with the logged version of the class could not represent this record.

        That happens if they require a field that this class has retired, or if a new field differs from its default.
        """
        for name in self._required:
            if name not in self.parts:
                raise NotAgreed(f"not all servers have retired {self.field_title(name)} yet")
        for name in self._withheld:
            if getattr(value, name, UNSET) != default_of(self.cls, name):
                raise NotAgreed(f"not all servers have {self.field_title(name)} yet")

    def _others(self, value: Any) -> dict[str, Any]:
        """Returns the record's attributes that are neither fields nor caches, by name. Encoding omits them."""
        attributes = getattr(value, "__dict__", {})
        others = {name: attributes[name] for name in attributes.keys() - self._expected}
        if isinstance(value, dict) and (items := dict(value)):
            others["items()"] = items
        return others | {name: getattr(value, name) for name in self._other_slots if hasattr(value, name)}

    def _check_others(self, value: Any, content: dict[Any, Any], writing: Writing) -> None:
        """Raises WrongValue if the record has an attribute, other than a field, that encoding would lose.

        An attribute is safe if the post-init hook recreates it, so this loads the dumped ``content`` and compares. In a
        call, it usually only marks ``content``, so that the receiver runs the hook.
        """
        if not (others := self._others(value)) or (writing.takes_subclasses and type(value) is not self.cls):
            return
        if writing.is_call and is_record(self.cls):  # the receiver gets whatever the hook derives
            content[DERIVES] = True
            if not isinstance(value, dict):
                return
        derived = self._others(RecordNode.load(self, UNPACK(PACK(content))))
        for name, attribute in sorted(others.items()):
            is_comparable = any("__eq__" in vars(cls) for cls in type(attribute).__mro__[:-1])
            if name not in derived or (is_comparable and derived[name] != attribute):
                raise WrongValue(f"{self.name}.{name} would be lost; declare it as a field, with a type")

    # ---- loading -------------------------------------------------------------------------------------------

    def load(self, content: Any) -> Any:
        """Builds a record from its dumped fields, without calling the constructor.

        It ignores unknown fields, which are retired or come from a later version of the class. For an argument, see
        :meth:`_check_known`.
        """
        if type(content) is not dict or (len(content) == 1 and tag_of(content)):
            return self._load_tagged(content)
        if AT_DEFAULT in content:
            self._check_known(content)
        values = {}
        try:
            for name, as_is, load in self._loaders:
                if type(field := content.get(name, UNSET)) is as_is:
                    values[name] = field
                elif field is not UNSET:
                    values[name] = load(field)
        except WrongValue as error:
            raise error.inside(f".{name}", self.field_title(name)) from None
        if self.is_simple and self._hook is None and len(values) == len(self.parts):  # faster
            record = _NEW(self.cls)
            _SET(record, "__dict__", values)
            return record
        return self.restored(values, content.get(UNSET_FIELDS, ()), DERIVES in content)

    def _check_known(self, content: dict[Any, Any]) -> None:
        """Raises WrongValue for an argument's field that this class lacks, unless it is retired or at its default."""
        for name in content:
            if name in self.parts or type(name) is not str or name == UNSET_FIELDS or name in self._aliases:
                continue
            if name not in content[AT_DEFAULT] and self.field_title(name) not in self.retired:
                raise WrongValue(
                    f"the servers would lose {self.field_title(name[:100])}, which is neither declared nor retired "
                    "there. Deploy the new class before you set a new field, or list a removed field in Retired"
                )

    def load_all(self, contents: list[Any]) -> list[Any]:
        """Loads a list of records. For many simple ones, it converts one field of all records at a time, for speed."""
        is_regular = (
            len(contents) >= ROWS_MIN and self.is_simple and self._hook is None and are_all(contents, dict)
        )
        if not is_regular or not (columns := _columns(contents, self.parts)):
            return super().load_all(contents)
        for content in contents if AT_DEFAULT in contents[0] else ():
            if len(content) > len(self.parts) + 2:  # CLASS_NAME and AT_DEFAULT
                self._check_known(content)
        try:
            for name, column in columns.items():
                columns[name] = self.parts[name].load_all(column)
        except WrongValue as error:
            raise error.inside(f".{name}", self.field_title(name)) from None
        records = list(map(_NEW, repeat(self.cls, len(contents))))
        for record, values in zip(records, _rows(columns), strict=True):
            _SET(record, "__dict__", values)
        return records

    def restored(self, values: dict[str, Any], unset: Collection[str] = (), derives: bool = False) -> Any:
        """Builds a record from field ``values``, without calling the constructor. Missing fields get their defaults.

        ``unset`` names the fields that a pydantic model should report as unset. The post-init hook runs if ``derives``
        is set, the record is frozen, or a field still has no value. Raises WrongValue if a required field is missing.
        """
        given = values.keys() - unset
        if len(values) < len(self.parts):
            values = {
                name: values[name] if name in values else self._default(name, values) for name in self.parts
            }
            values = {name: each for name, each in values.items() if each is not MISSING}
        record = instance_with(self.cls, values, given.copy())
        is_complete = len(values) == len(self.parts)
        if self._hook and (derives or not self._is_settable or not is_complete):
            self._derive(record, values, given)
        for name in () if is_complete else self.parts:
            if name not in values and not hasattr(record, name) and not self._may_lack(name):
                raise _missing(name)
        return record

    def _default(self, name: str, values: dict[str, Any]) -> Any:
        """Returns the default of a field, or MISSING if it may have no value or the hook may set it."""
        if (info := pydantic_fields(self.cls).get(name)) and not info.is_required():
            return info.get_default(call_default_factory=True, validated_data=values)
        default, factory = declared_default(self.cls, name)
        if default is MISSING and callable(factory):
            return factory()
        if default is MISSING and is_record(self.cls) and (info or name in parameters_of(self.cls)):
            raise _missing(name)
        return default

    def _derive(self, record: Any, values: dict[str, Any], given: set[str]) -> None:
        """Runs the post-init hook to recreate derived attributes, and then resets the fields to ``values``.

        The hook already ran when the record was first created, so its changes to fields must not apply twice.
        """
        mutable = {name: node for name, node in self.parts.items() if node.is_mutable and name in values}
        before = {name: PACK(node.dump(values[name], TRUSTED)) for name, node in mutable.items()}
        try:
            self._hook(record)
        except (RecursionError, MemoryError):
            raise
        except Exception:  # A hook may refuse its own result. Dumping has checked that no attribute is lost.
            pass
        for name, node in mutable.items():
            with suppress(WrongValue):
                if PACK(node.dump(values[name], TRUSTED)) == before[name]:
                    continue
            values[name] = node.load(UNPACK(before[name]))
        set_field = field_setter(self.cls)
        for name, value in values.items():
            set_field(record, name, value)
        if is_model(self.cls):
            record.model_fields_set.intersection_update(given)

    # ---- forms and constraints -----------------------------------------------------------------------------

    def field_title(self, label: str) -> str:
        return f"{self.title}.{label}"

    def text(self, levels: int = TEXT_LEVELS) -> str:
        arguments = [each.text(levels - 1) for each in self.arguments] if levels else []
        return f"{self.title}[{', '.join(arguments)}]" if arguments else self.title

    def _why_required(self, name: str) -> str:
        """Returns why this field cannot be added to records that were stored without it.

        The result is empty if the field has a constant default that can be stored.
        """
        try:
            default = default_of(self.cls, name)
            if default is not UNSET:
                PACK(self.parts[name].dump(default, TRUSTED))
        except (WrongValue, OverflowError) as error:
            return f"{self.field_title(name)} is new, and its default cannot be stored: {error}"
        except TypeError as error:
            return str(error)
        return ""

    def details(self) -> dict[str, str]:
        """Returns the fields that have no usable default, as the keys of a dict."""
        return {name: "" for name in self.parts if self._why_required(name)}

    def narrow(self, form: NodeForm, agreement: Narrowing) -> None:
        """Restricts this node to the fields of the logged type ``form``, so that all servers can read its records.

        New fields are withheld, and removed ones are reported to ``agreement``. Raises OtherType if a new field has no
        usable default, or if a field's type is incompatible.
        """
        self._withheld = [name for name in self.parts if name not in form.parts]
        self._required = form.details.keys() - self.details().keys()
        if problem := "; ".join(filter(None, map(self._why_required, self._withheld))):
            raise OtherType(problem)
        self.parts = dict(self.parts)
        for name, position in form.parts.items():
            if name not in self.parts:
                agreement.lacking[self.field_title(name)] = False
                continue
            try:
                self.parts[name] = agreement.narrowed(self.parts[name], position)
            except OtherType as error:
                raise OtherType(str(error) or f"{self.field_title(name)} changed") from None

    def has_constraints(self) -> bool:
        return any(map(constraints_of, pydantic_fields(self.cls).values()))

    def check(self, value: Any) -> None:
        if pydantic_fields(self.cls):
            check_constraints(value)

    def parts_of(self, value: Any) -> Iterator[tuple[str, TypeNode, Any]]:
        """Yields ``(".name", node, value)`` for each field that has a value."""
        for name, node in self.parts.items():
            if (field := getattr(value, name, UNSET)) is not UNSET:
                yield f".{name}", node, field

    # ---- JSON ----------------------------------------------------------------------------------------------

    @cached_property
    def _tag(self) -> dict[str, Any]:
        """``{tag field: tag}`` for a tagged msgspec Struct. Empty for other classes."""
        config = getattr(self.cls, "__struct_config__", None)
        return {config.tag_field: config.tag} if config and config.tag_field else {}

    @cached_property
    def _json_keys(self) -> dict[str, str]:
        """The JSON key of each field of a msgspec Struct, which may rename its fields. Empty for other classes."""
        return dict(zip(self.parts, getattr(self.cls, "__struct_encode_fields__", ()), strict=False))

    @cached_property
    def _aliases(self) -> dict[str, str]:
        """The names of fields by the aliases that a model or struct declares."""
        aliases = {each.alias: name for name, each in pydantic_fields(self.cls).items() if each.alias}
        return aliases | {key: name for name, key in self._json_keys.items()}

    @cached_property
    def _likes(self) -> dict[str, Any]:
        """The default values of the deque and dict fields, from which a dump infers a ``maxlen`` or a dict's class.

        The factories of other fields are not called, because they may have side effects, such as advancing a counter.
        """
        likes = {}
        for name, node in self.parts.items():
            if issubclass(node.cls, deque | Mapping):
                with suppress(Exception):  # there is none, or the factory needs arguments
                    likes[name] = self._default(name, {})
        return likes

    def _place_of(self, name: str, place: JsonPlace) -> JsonPlace:
        """Returns the JSON place of a field. In a dump, its default implies a ``maxlen`` or a dict's class."""
        return place.at(f".{name}", self._likes.get(name) if place.dump else None)

    def to_json(self, value: Any, place: JsonPlace) -> Any:
        """Returns a JSON object of the fields, with a struct's tag and renamed keys. ``step[1:]`` is a field's name."""
        return self._tag | {
            self._json_keys.get(step[1:], step[1:]): node.to_json(field, self._place_of(step[1:], place))
            for step, node, field in self.parts_of(value)
        }

    def _from_json(self, content: Any, place: JsonPlace) -> Any:
        """Builds a record from JSON. Raises WrongJson for an unknown, missing or invalid field.

        A user's input goes through the constructor. A record from a dump was constructed before, so it does not.
        """
        values = {}
        for name, each in self._by_name(content).items():
            if name not in self.parts:
                fields = ", ".join(self.parts)
                raise WrongJson(f"{place.path}.{name[:100]}: {self.name} has no such field; it has {fields}")
            try:
                values[name] = self.parts[name].from_json(each, self._place_of(name, place))
            except WrongJson:
                if place.dump or not is_model(self.cls) or isinstance(each, list | dict):
                    raise
                values[name] = with_floats(each)  # a validator may convert it
        try:
            return (
                self.restored(values, self._unset_in(values, place))
                if place.dump
                else self.constructed(values)
            )
        except WrongValue as error:
            raise WrongJson(f"{place.path}{error.path}: {error.reason}") from None

    def _unset_in(self, _values: dict[str, Any], _place: JsonPlace) -> Collection[str]:
        """Returns the fields to mark as unset when a dump is loaded. Only pydantic models have any."""
        return ()


class ModelNode(RecordNode):
    """A pydantic model. It also keeps which fields are unset."""

    kind = "model"

    def __init__(self, cls: Any, arguments: Collection[TypeNode] = ()) -> None:
        super().__init__(cls, arguments)
        if origin := cls.__pydantic_generic_metadata__["origin"]:
            self.classes += (origin,)  # `Page(...)` equals `Page[int](...)`

    def dump(self, value: Any, writing: Writing) -> Any:
        """Dumps the fields, and lists the unset ones so that loading can restore ``model_fields_set``."""
        value = value if type(value) is self.cls else self._convert(value, writing)
        content, given = super().dump(value, writing), value.model_fields_set
        content[UNSET_FIELDS] = [name for name, _, _ in self._dumpers if name not in given]
        return content

    def _convert(self, value: Any, writing: Writing) -> Any:
        """Returns a model to dump in place of ``value``. Accepts the same generic model with any type arguments."""
        origin = getattr(value, "__pydantic_generic_metadata__", {}).get("origin") or type(value)
        return value if origin in self.classes else super()._convert(value, writing)

    def _validated(self, fields: Any, _writing: Writing) -> Any:
        return self.cls.model_validate(fields)

    def load(self, content: Any) -> Any:
        """Restores a dumped model without validation. A plain dict, which lacks UNSET_FIELDS, is validated."""
        if type(content) is not dict or UNSET_FIELDS in content or tag_of(content):
            return super().load(content)
        if AT_DEFAULT in content:
            self._check_known(content)
        return self._convert(content, TRUSTED)  # its sender has no model

    def constructed(self, values: dict[str, Any]) -> Any:
        """Creates a model from its fields by name, with validation. A RootModel takes only its ``root`` value."""
        fields = values.get("root", values) if self.cls.__pydantic_root_model__ else values
        return self.cls.model_validate(fields, by_name=True, by_alias=False)

    def _others(self, value: Any) -> dict[str, Any]:
        """Returns the attributes that encoding omits, including pydantic's private and extra ones."""
        return {
            **super()._others(value),
            **(value.__pydantic_private__ or {}),
            **(value.__pydantic_extra__ or {}),
        }

    def to_json(self, value: Any, place: JsonPlace) -> Any:
        """Returns a JSON object. A dump also lists the unset fields, unless they are those that equal their default."""
        unset = [name for name in self.parts if name not in value.model_fields_set]
        if unset != self._unset_in(vars(value), JsonPlace()):
            place.hide(unset=unset)
        return super().to_json(value, place)

    def _unset_in(self, values: dict[str, Any], place: JsonPlace) -> Collection[str]:
        """Returns the fields to mark as unset: those that the dump lists, or else those that equal their default."""
        if (hidden := place.hidden()) and hidden.unset is not None:
            return hidden.unset
        return [name for name, each in self.cls.model_fields.items() if values.get(name) == each.default]


class NamedTupleNode(RecordNode):
    """A named tuple. The state stores it as an array, so a later class cannot add, remove or reorder fields."""

    kind = "named tuple"

    def dump(self, value: Any, writing: Writing) -> Any:
        """Dumps the fields by name for a call, whose receiver may have another class, and by position for the state."""
        content = super().dump(value, writing)
        return content if writing.is_call else [content[name] for name in self.parts]

    def load(self, content: Any) -> Any:
        """Builds the tuple from the state's array or a call's map, without calling its constructor."""
        if type(content) is list and len(content) == len(self.parts):
            return tuple.__new__(
                self.cls, [node.load(content[at]) for at, node in enumerate(self.parts.values())]
            )
        return super().load(content)

    def details(self) -> dict[str, str]:
        """Returns the position of each field. The log records them, so that reordered fields are detected."""
        return {name: str(at) for at, name in enumerate(self.parts)}

    def narrow(self, form: NodeForm, agreement: Narrowing) -> None:
        if form.details != self.details():
            raise OtherType(f"{self.title} has other fields, and a named tuple cannot get or lose fields")
        super().narrow(form, agreement)


class TypedDictNode(RecordNode):
    """A TypedDict. It keeps the order of its keys. As in Python, a stored one may lack any key."""

    kind = "TypedDict"

    def __init__(self, cls: Any, arguments: Collection[TypeNode] = ()) -> None:
        super().__init__(cls, arguments)
        self.classes = (dict,)
        self.required_keys = set(cls.__required_keys__)

    def dump(self, value: Any, writing: Writing) -> Any:
        """Dumps the keys that are present. An undeclared key is dropped from a result, and refused elsewhere.

        Raises NotAgreed if the value has a key that some servers lack, or lacks one that they require.
        """
        if not isinstance(value, Mapping):
            raise self.unexpected(value)
        writing.check_behaviour(value)
        writing.claim(value)
        content: dict[Any, Any] = {CLASS_NAME: self.name} if writing.is_call else {}
        for key, each in value.items():
            if key not in self.parts:
                if writing.is_call and not writing.is_argument:  # as a receiver would ignore it
                    continue
                raise self._undeclared(key)
            try:
                content[key] = self.parts[key].dump(each, writing)
            except WrongValue as error:
                raise error.inside(f".{key}", self.field_title(key)) from None
        if writing.is_argument:
            content[AT_DEFAULT] = []
        if new := content.keys() & self._withheld:
            raise NotAgreed(f"not all servers have {self.field_title(min(new))} yet")
        if not writing.is_trusted and (absent := self._required - content.keys()):
            raise NotAgreed(f"some servers still require {self.field_title(min(absent))}")
        return content

    def load(self, content: Any) -> Any:
        if type(content) is not dict or tag_of(content):
            return self._load_tagged(content)
        if AT_DEFAULT in content:
            self._check_known(content)
        return {key: self.parts[key].load(each) for key, each in content.items() if key in self.parts}

    def restored(self, values: dict[str, Any], _unset: Collection[str] = (), _derives: bool = False) -> Any:
        """Returns the fields from a dump unchanged, because a TypedDict has no defaults and no hook."""
        return values

    def constructed(self, values: dict[str, Any]) -> Any:
        """Returns the fields from a user's input. Raises WrongValue if a required key is missing."""
        self.check(values)
        return values

    def _why_required(self, name: str) -> str:
        """Returns why this key cannot be added to a type with stored values. Empty if the key is optional."""
        problem = f"stored values may lack {self.field_title(name)}; declare it as NotRequired"
        return problem if name in self.required_keys else ""

    def narrow(self, form: NodeForm, agreement: Narrowing) -> None:
        """Restricts this node to the logged type. Raises OtherType if it requires a key that stored values may lack."""
        if new := self.required_keys - form.details.keys():
            raise OtherType(self._why_required(min(new)))
        super().narrow(form, agreement)

    def has_constraints(self) -> bool:
        return bool(self.required_keys)

    def check(self, value: Any) -> None:
        if absent := self.required_keys - value.keys():
            raise _missing(min(absent))

    def parts_of(self, value: Any) -> Iterator[tuple[str, TypeNode, Any]]:
        return ((f".{key}", self.parts[key], each) for key, each in value.items())


def _columns(rows: list[Any], names: Collection[str]) -> dict[str, list[Any]]:
    """Transposes dicts into one list of values for each name. Returns ``{}`` if any value is missing or UNSET."""
    with suppress(KeyError):
        columns = {name: list(map(itemgetter(name), rows)) for name in names}
        return {} if any(msgspec.UnsetType in set(map(type, each)) for each in columns.values()) else columns
    return {}


def _rows(columns: dict[Any, Any]) -> list[Any]:
    """Reverses :func:`_columns`: returns one dict for each position in the columns."""
    return list(map(dict, map(zip, repeat(list(columns)), zip(*columns.values(), strict=False))))


def _missing(name: str) -> WrongValue:
    return WrongValue("the field is missing").inside(f".{name}")


def fields_in_call(content: Any) -> set[str]:
    """Returns the fields of all records in the content of a call, as ``Class.name``."""
    fields, queue = set(), [content]
    for each in queue:
        if type(each) is dict and type(each.get(CLASS_NAME)) is str:
            fields |= {f"{each[CLASS_NAME]}.{key}" for key in each if key and type(key) is str}
        queue += each.values() if type(each) is dict else each if type(each) in (list, tuple) else ()
    return fields
