"""The constraints of pydantic and ``annotated_types`` on parameters, such as ``Field(gt=0)``. msgspec ignores them."""

import logging
import typing
from collections.abc import Callable
from inspect import Parameter
from typing import Any

from paxos_rsm.objects.codec.annotations import unaliased
from paxos_rsm.objects.codec.json_places import explained
from paxos_rsm.objects.codec.models import ANNOTATED
from paxos_rsm.objects.codec.reader import PYDANTIC_MARKERS

log = logging.getLogger(__name__)


def is_field(value: Any) -> bool:
    """Whether a value is the result of ``pydantic.Field``."""
    return type(value).__name__ == "FieldInfo"


def limit_of(parameter: Parameter, title: str) -> Callable[[Any], Any] | None:
    """Returns a validator for the parameter's constraints, or None if there are none that pydantic can check.

    The validator returns the validated argument, or raises ValueError. ``title`` names the method in warnings.
    """
    annotation, default = parameter.annotation, parameter.default
    if is_field(default):
        annotation = ANNOTATED[annotation, *default.metadata] if default.metadata else annotation
        default = default.default
    if not _has_limits(annotation):
        return None
    try:
        from pydantic import ConfigDict, TypeAdapter

        validate = TypeAdapter(annotation, config=ConfigDict(arbitrary_types_allowed=True)).validate_python
    except Exception as error:  # earlier releases accepted the class
        log.warning("%s: pydantic cannot check the constraints of `%s`: %s", title, parameter.name, error)
        return None

    def validated(value: Any) -> Any:
        try:
            return validate(value) if value != default else value  # as in pydantic, a default is not checked
        except ValueError as error:
            raise ValueError(explained(error, parameter.name)) from None

    return validated


def _has_limits(annotation: Any, outer: tuple[Any, ...] = ()) -> bool:
    """Whether a type has a constraint of pydantic or ``annotated_types``, at any depth."""
    if (annotation := unaliased(annotation)) in outer:
        return False
    if isinstance(annotation, type) and annotation.__module__.startswith("pydantic."):
        return annotation.__name__ in PYDANTIC_MARKERS
    for each in getattr(annotation, "__metadata__", ()):
        packages = {cls.__module__.partition(".")[0] for cls in type(each).__mro__}
        if each.metadata if is_field(each) else packages & {"pydantic", "annotated_types"}:
            return True
    return any(_has_limits(each, (*outer, annotation)) for each in typing.get_args(annotation))
