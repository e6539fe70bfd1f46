"""Finds constraints, such as ``Field(gt=0)``, in places where nothing would check them."""

import typing
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

import msgspec

from paxos_rsm.objects.codec.annotations import field_hints, plain_fields, signature_of, unaliased
from paxos_rsm.objects.codec.models import is_model, pydantic_fields
from paxos_rsm.objects.codec.node import TypeNode
from paxos_rsm.objects.codec.reader import ADDRESSES, PYDANTIC_MARKERS, TypeReader
from paxos_rsm.objects.codec.records import RecordNode
from paxos_rsm.objects.limits import is_field, limit_of
from paxos_rsm.objects.methods import Method

CHECKING_TYPES = PYDANTIC_MARKERS.keys() - {*ADDRESSES, "Json", "JsonValue"}
"""The types of pydantic that are constraints on a plain type, such as ``PastDate``."""
REMARKS = frozenset(
    [
        *(
            "Discriminator",
            "Doc",
            "DocInfo",
            "Examples",
            "PlainSerializer",
            "SerializeAsAny",
            "SkipJsonSchema",
        ),
        *("SkipValidation", "Tag", "Unit", "WithJsonSchema", "WrapSerializer"),
    ]
)
"""The annotations of pydantic and ``annotated_types`` that forbid no value."""
META_LIMITS = ("gt", "ge", "lt", "le", "multiple_of", "pattern", "min_length", "max_length", "tz")

FOREIGN = (
    "a constraint of pydantic or annotated_types has no effect here; use msgspec.Meta, or a pydantic model"
)
UNUSABLE = (
    "pydantic cannot check this constraint; install pydantic, put it on the plain type, or use msgspec.Meta"
)
META_IN_MODEL = "msgspec.Meta has no effect on a field of a pydantic model; use pydantic's Field"
META_ON_TYPE = "msgspec.Meta has no effect on this type; check the value in your command"


def idle_limits(
    owner: type, annotations: Mapping[str, Any], nodes: Iterable[TypeNode], methods: Iterable[Method]
) -> Iterator[str]:
    """Yields a message for each ignored constraint in the state or the arguments of a class."""
    roots = list(nodes)
    for name, annotation in annotations.items():
        yield from _in_field(owner, name, annotation)
    for method in methods:
        roots += method.binding.nodes.values()
        for parameter in signature_of(method.function, owner)[0]:
            if _has_foreign(parameter.annotation) and limit_of(parameter, method.title) is None:
                yield f"{method.title}: {parameter.name}: {UNUSABLE}"
            if _has_idle_meta(parameter.annotation, owner):
                yield f"{method.title}: {parameter.name}: {META_ON_TYPE}"
    records = [node for root in roots for node, _ in root.walk() if isinstance(node, RecordNode)]
    for cls in dict.fromkeys(node.cls for node in records):
        yield from _in_record(cls)


def _in_record(cls: Any) -> Iterator[str]:
    if fields := pydantic_fields(cls):
        for name, field in fields.items():
            if is_model(cls) and any(map(_is_limiting_meta, field.metadata)):
                yield f"{cls.__name__}.{name}: {META_IN_MODEL}"
    elif not is_model(cls):
        for name, annotation in (plain_fields(cls) or field_hints(cls)).items():
            yield from _in_field(cls, name, annotation)


def _in_field(cls: Any, name: str, annotation: Any) -> Iterator[str]:
    """Checks an attribute of a class that pydantic does not validate."""
    if typing.get_origin(annotation) is typing.ClassVar:
        return
    field = getattr(cls, "__dataclass_fields__", {}).get(name)
    default = getattr(cls, name, None) if field is None else field.default
    if _has_foreign(annotation) or (is_field(default) and _is_foreign(default)):
        yield f"{cls.__name__}.{name}: {FOREIGN}"
    if _has_idle_meta(annotation, cls):
        yield f"{cls.__name__}.{name}: {META_ON_TYPE}"


def _types_in(annotation: Any, outer: tuple[Any, ...] = ()) -> Iterator[Any]:
    """Yields a type and its arguments at any depth, but not the fields of records."""
    if (annotation := unaliased(annotation)) in outer:
        return
    yield annotation
    parts = typing.get_args(annotation)
    if isinstance(annotation, typing.NewType):
        parts = (annotation.__supertype__,)
    elif typing.get_origin(annotation) is typing.Annotated:
        parts = parts[:1]
    for each in parts:
        yield from _types_in(each, (*outer, annotation))


def _has_foreign(annotation: Any) -> bool:
    for each in _types_in(annotation):
        if (
            isinstance(each, type)
            and each.__module__.startswith("pydantic.")
            and each.__name__ in CHECKING_TYPES
        ):
            return True
        if any(map(_is_foreign, getattr(each, "__metadata__", ()))):
            return True
    return False


def _is_foreign(remark: Any) -> bool:
    """Whether an item of ``Annotated`` is a constraint of pydantic or ``annotated_types``."""
    if is_field(remark):
        return any(map(_is_foreign, remark.metadata))
    packages = {cls.__module__.partition(".")[0] for cls in type(remark).__mro__}
    return bool(packages & {"pydantic", "annotated_types"}) and type(remark).__name__ not in REMARKS


def _has_idle_meta(annotation: Any, owner: type) -> bool:
    for each in _types_in(annotation):
        for meta in filter(_is_limiting_meta, getattr(each, "__metadata__", ())):
            if not any(meta in node.limits for node, _ in TypeReader(owner).read(each).walk()):
                return True
    return False


def _is_limiting_meta(remark: Any) -> bool:
    return type(remark) is msgspec.Meta and any(getattr(remark, name) is not None for name in META_LIMITS)
