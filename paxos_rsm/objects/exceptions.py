"""Takes a declared exception apart on the servers, and rebuilds it for the caller.

Its ``__init__`` does not run again: ``args`` is usually the finished message, not what the constructor was given.
"""

from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from types import MemberDescriptorType
from typing import Any

import msgspec

from paxos_rsm.objects.state.safe_messages import SAFE_MESSAGE
from paxos_rsm.objects.tagged import named, tagged, untagged

NOT_SENT = frozenset(["__suppress_context__", SAFE_MESSAGE, "obj"])
"""Fields that only concern the server. ``obj`` is the whole object of an AttributeError."""


def details_of(
    error: BaseException, filtered: Callable[[Any], Any], texts: tuple[type, ...]
) -> tuple[str, Any, dict[str, Any]]:
    """Returns the class name, arguments and encodable fields of an exception, from which the caller rebuilds it.

    ``filtered`` removes record fields that some servers lack. ``texts`` lists the classes that are sent as text. The
    name is empty if the class cannot be instantiated without its constructor.
    """
    values = dict(vars(error))
    for cls in type(error).__mro__:
        for name, member in vars(cls).items():
            # Built-in exceptions return None for a field that is not set, but print one that is set to None.
            unset = None if cls.__module__ == "builtins" else msgspec.UNSET
            if isinstance(member, MemberDescriptorType) and getattr(error, name, unset) is not unset:
                values[name] = getattr(error, name)
    fields = {}
    for name in sorted(values.keys() - NOT_SENT):
        with suppress(TypeError, ValueError, OverflowError):
            fields[name] = msgspec.Raw(msgspec.msgpack.encode(tagged(filtered(values[name]), texts)))
    if not _can_create(type(error)):
        # Such as pydantic's ValidationError. The later lines of its message name the version of the package.
        return "", tagged(filtered(error.args) or (str(error).partition("\n")[0],)), fields
    return type(error).__qualname__, tagged(filtered(error.args), texts), fields


def rebuilt(
    declared: type[Exception], owner: type, name: str, args: Any, fields: Mapping[str, Any]
) -> Exception:
    """Reverses :func:`details_of`. If this program lacks the subclass ``name``, the result has the declared class."""
    near = (declared, *owner.__mro__)
    fitting = [cls for cls in _with_subclasses(declared) if cls.__qualname__ == name]
    preferred = [cls for cls in named(name, near) if cls in fitting]  # other packages may use the name, too
    cls = next(filter(_can_create, (*preferred, *fitting, *declared.__mro__)))
    near = (cls, *near)
    error = _without_init(cls, untagged(args, near))
    for field, content in fields.items():
        with suppress(AttributeError):  # read-only
            object.__setattr__(error, field, untagged(content, near))
    return error


def from_arguments(cls: type[Exception], args: list[Any]) -> Exception:
    """Rebuilds an exception from its ``args`` alone, which is all that the oldest servers send."""
    with suppress(Exception):
        error = cls(*args)
        if error.args == tuple(args):
            return error
    return _without_init(cls, tuple(args))


def _with_subclasses(cls: type[Exception]) -> Iterator[type[Exception]]:
    yield cls
    for each in cls.__subclasses__():
        yield from _with_subclasses(each)


def _can_create(cls: type[Any]) -> bool:
    """Whether a class can be instantiated without its constructor. Classes of extension modules may refuse."""
    try:
        _without_init(cls, ())
    except TypeError:
        return False
    return True


def _without_init(cls: type[Exception], args: tuple[Any, ...]) -> Exception:
    """Creates an exception through its nearest built-in base class, so that no code of ``cls`` runs."""
    base: Any = cls
    while base.__module__ != "builtins":
        base = base.__base__
    error: Exception = base.__new__(cls)
    object.__setattr__(error, "args", args)  # a dataclass may be frozen
    return error
