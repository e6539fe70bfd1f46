"""Recognizes a default that is only a *placeholder*, because the class replaces it in each new instance.

Loading runs no code of the class. So a saved instance would keep the placeholder of a new field, unlike any other.

A *hook* is a method that completes a new instance, or a validator of the whole model. Running it on saved instances is
no option, because it may have effects or change other fields again. Its bytecode tells which fields it assigns.
"""

import dataclasses
import dis
import enum
import inspect
from collections.abc import Iterator
from types import CodeType
from typing import Any

from paxos_rsm.services.state.declared.records import class_attributes, pydantic_config
from paxos_rsm.util.plain_code import plain_code

HOOK_NAMES = ("__post_init__", "__attrs_post_init__", "model_post_init")


class FieldDefault:
    """What the code of a class does to the default of one field."""

    def __init__(self, cls: Any, name: str) -> None:
        self._is_validated = _validates_default(cls, name)
        self._stores_enum_values = bool(pydantic_config(cls).get("use_enum_values"))
        hooks = _reached_code(cls, _hooks(cls))
        self._is_computed = _is_computed(cls, name, hooks)
        if self._is_validated and _has_validator(cls, name):
            self._is_computed = True
        constructors = _reached_code(cls, _written_constructors(cls))
        self.may_be_replaced = self._is_validated or bool(hooks) or _assigns(constructors, name)
        """If not, no default of this field is a placeholder."""

    def is_placeholder(self, default: object, fits: bool) -> bool:
        """``fits`` says whether the default fits the annotation of the field."""
        if self._is_computed:
            return True
        if self._is_validated and self._stores_enum_values and isinstance(default, enum.Enum):
            return bool(default != default.value)
        return self.may_be_replaced and not fits


def _is_computed(cls: Any, name: str, hooks: list[CodeType]) -> bool:
    if not hooks:
        return False
    if _assigns(hooks, name):
        return True
    field = getattr(cls, "__dataclass_fields__", {}).get(name)
    if field is not None and not field.init:
        has_factory = field.default_factory is not dataclasses.MISSING
        return not has_factory or _mentions(hooks, name)
    for attribute in getattr(cls, "__attrs_attrs__", ()):
        if attribute.name == name and not attribute.init:
            has_factory = hasattr(attribute.default, "factory")
            return not has_factory or _mentions(hooks, name)
    return False


def _methods(cls: Any, name: str) -> list[Any]:
    """Returns those of all base classes, because one may call the next."""
    return [vars(base)[name] for base in cls.__mro__ if name in vars(base)]


def _hooks(cls: Any) -> list[Any]:
    hooks = [method for name in HOOK_NAMES for method in _methods(cls, name)]
    decorators = getattr(cls, "__pydantic_decorators__", None)
    if decorators is not None:
        validators = [*decorators.model_validators.values(), *decorators.root_validators.values()]
        hooks.extend(each.func for each in validators)
    return hooks


def _written_constructors(cls: Any) -> list[Any]:
    """They are no hooks, because they usually assign every field, and often its default."""
    if dataclasses.is_dataclass(cls) or hasattr(cls, "__attrs_attrs__"):
        return []
    return _methods(cls, "__init__")


def _reached_code(cls: Any, functions: list[Any]) -> list[CodeType]:
    """Returns the user's code of these functions, of their inner ones, and of the methods that they name."""
    attributes = class_attributes(cls)
    reached: list[CodeType] = []
    waiting = [code for each in functions for code in _users_code(each)]
    while waiting:
        code = waiting.pop()
        if code in reached:
            continue
        reached.append(code)
        waiting.extend(each for each in code.co_consts if isinstance(each, CodeType))
        for name in code.co_names:
            if name != "__init__":
                waiting.extend(_users_code(attributes.get(name)))
    return reached


def _users_code(method: Any) -> Iterator[CodeType]:
    function = getattr(method, "__func__", method)
    if not inspect.isfunction(function):
        return
    function = inspect.unwrap(function)
    if inspect.isfunction(function) and not str(function.__module__).startswith("pydantic."):
        yield plain_code(function)


def _assigns(codes: list[CodeType], name: str) -> bool:
    """The name is a constant in ``object.__setattr__(self, "tax", ...)``, and in ``data["tax"] = ...``."""
    for code in codes:
        for constant in code.co_consts:
            texts = constant if type(constant) is tuple else (constant,)
            if any(type(each) is str and each == name for each in texts):
                return True
        for instruction in dis.get_instructions(code):
            if instruction.opname == "STORE_ATTR" and instruction.argval == name:
                return True
    return False


def _mentions(codes: list[CodeType], name: str) -> bool:
    """A hook fills a container from a factory without an assignment."""
    return any(name in code.co_names for code in codes)


def _pydantic_field(cls: Any, name: str) -> Any:
    return getattr(cls, "__pydantic_fields__", {}).get(name)


def _validates_default(cls: Any, name: str) -> bool:
    field = _pydantic_field(cls, name)
    if field is None:
        return False
    if field.validate_default is None:
        return bool(pydantic_config(cls).get("validate_default"))
    return bool(field.validate_default)


def _has_validator(cls: Any, name: str) -> bool:
    """Whether a function of the user validates this field of a pydantic class."""
    decorators = cls.__pydantic_decorators__
    for validator in (*decorators.field_validators.values(), *decorators.validators.values()):
        if name in validator.info.fields or "*" in validator.info.fields:
            return True
    annotated = _pydantic_field(cls, name).metadata
    return any(type(each).__module__ == "pydantic.functional_validators" for each in annotated)
