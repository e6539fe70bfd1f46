"""The models and dataclasses of pydantic. This module imports pydantic only for a class that uses it."""

from collections.abc import Callable, Iterator
from functools import cache
from typing import Annotated, Any

ANNOTATED: Any = Annotated
LIST: Any = list


def is_model(cls: Any) -> bool:
    """Whether a class is derived from ``pydantic.BaseModel``."""
    return isinstance(cls, type) and hasattr(cls, "__pydantic_fields_set__")


def pydantic_fields(cls: Any) -> dict[str, Any]:
    """Returns the FieldInfos of a model or a pydantic dataclass by name. Other classes have none."""
    return cls.model_fields if is_model(cls) else getattr(cls, "__pydantic_fields__", {})


def constraints_of(field: Any) -> list[Any]:
    """Returns the limits of a field, such as ``gt=0``, without its validators and serializers."""
    return [each for each in field.metadata if not hasattr(each, "__get_pydantic_core_schema__")]


def unsupported_in(cls: Any) -> Iterator[str]:
    """Yields a message if a model has attributes that would be lost when it is sent or stored."""
    if is_model(cls) and (cls.model_config.get("extra") == "allow" or cls.__private_attributes__):
        yield f"{cls.__name__}: extra and private attributes would be lost; declare them as fields"


@cache
def _checks(cls: type) -> dict[str, Callable[[Any], Any]]:
    """Returns a function for each constrained field of a pydantic class. It checks a list of values."""
    from pydantic import ConfigDict, TypeAdapter

    config = ConfigDict(arbitrary_types_allowed=True)  # a model takes it only inside a list
    return {
        name: TypeAdapter(LIST[ANNOTATED[field.annotation, *constraints]], config=config).validate_python
        for name, field in pydantic_fields(cls).items()
        if (constraints := constraints_of(field))
    }


def check_constraints(value: Any) -> None:
    """Raises ValueError if a model or pydantic dataclass lacks a field or exceeds a limit. Fills in its defaults."""
    cls: type = type(value)
    checks = _checks(cls)
    for name, field in pydantic_fields(cls).items():
        if type(getattr(value, name, field)) is type(field):  # msgspec takes `Field(...)` for a default
            if field.is_required():
                raise ValueError(f"{cls.__name__}.{name} is missing")
            object.__setattr__(value, name, field.get_default(call_default_factory=True))
        elif name in checks and (current := getattr(value, name)) is not field.default:
            try:
                checks[name]([current])
            except ValueError as error:
                reason = error.errors()[0]["msg"]  # type: ignore[attr-defined]
                raise ValueError(f"{cls.__name__}.{name}: {reason}") from None
