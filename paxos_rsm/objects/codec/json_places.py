"""The context in which nodes convert between values and plain JSON.

Records and dicts are objects, and other collections are arrays. A key that is not a string is written as JSON text.
A value that fits several types of its union is ``[name of its type, value]``.
"""

import json
from decimal import Decimal
from typing import Annotated, Any, NamedTuple

import msgspec

Unread = Annotated[Any, "unread"]
"""The type of JSON that is read later, when its real type is known."""


class WrongJson(ValueError):
    """JSON does not fit the declared type. The message begins with the path of the value."""


class Hidden(msgspec.Struct, omit_defaults=True, forbid_unknown_fields=True):
    """The properties of a stored value that its JSON does not show."""

    maxlen: int | None = None
    kind: str | None = None
    """The name of the class, if the declared type does not determine it."""
    has_any_keys: bool = False
    """Whether a dict without a declared key type has keys that are not strings."""
    default: Unread = msgspec.UNSET
    """The result of a defaultdict's factory."""
    is_class_factory: bool = False
    """Whether that factory is the record class of the values instead."""
    unset: list[str] | None = None
    """The unset fields of a model. None: those that equal their default."""


class DumpNotes(msgspec.Struct):
    """What belongs to a dump besides its values."""

    hidden: dict[str, Hidden] = {}
    used: set[str] = set()
    """The paths in ``hidden`` at which a value was read."""
    warnings: list[str] = []


class JsonPlace(NamedTuple):
    """A place in a JSON document."""

    path: str = ""
    dump: DumpNotes | None = None
    """None: the JSON is a user's input, whose records are created by their constructors, or a result."""
    like: Any = None
    """The initial value that the class declares here. A dump implies its class, default and ``maxlen``."""
    is_tracked: bool = False
    """Whether a set here keeps its order, as those of the state do."""

    def at(self, step: str, like: Any = None, *, is_tracked: bool = False) -> "JsonPlace":
        """Returns the place of a child value, whose path is this one plus ``step``."""
        return JsonPlace(self.path + step, self.dump, like, is_tracked)

    def hide(self, **properties: Any) -> None:
        """Records properties that the value's JSON cannot show, such as a ``maxlen``. Does nothing outside a dump."""
        if self.dump is not None:
            hidden = self.dump.hidden
            hidden[self.path] = msgspec.structs.replace(hidden.get(self.path, Hidden()), **properties)

    def hidden(self) -> Hidden | None:
        """Returns the properties that :meth:`hide` recorded for this path, or None. Marks them as used."""
        if self.dump is None or self.path not in self.dump.hidden:
            return None
        self.dump.used.add(self.path)
        return self.dump.hidden[self.path]


def json_in(text: str) -> Any:
    """Reads JSON, and keeps all digits of its numbers. Raises ValueError, also for a repeated key."""

    def unique(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
        result: dict[str, Any] = {}
        for key, each in pairs:
            if key in result:
                raise ValueError(f"the key {key[:100]!r} occurs twice in one object")
            result[key] = each
        return result

    return json.loads(text, parse_float=Decimal, parse_constant=str, object_pairs_hook=unique)


def explained(error: Exception, path: str) -> str:
    """Returns an error as one line that begins with the path of the value."""
    if type(error).__module__.startswith("pydantic_core") and hasattr(error, "errors"):
        first = error.errors()[0]
        steps = (f"[{each}]" if isinstance(each, int) else f".{each}" for each in first["loc"])
        return f"{path}{''.join(steps)}: {first['msg']}"
    return f"{path}: {error}"


def with_floats(content: Any) -> Any:
    """Returns JSON from :func:`json_in` with floats in place of its decimals."""
    is_affected = isinstance(content, Decimal | list | dict)
    return msgspec.json.decode(json.dumps(content, default=float)) if is_affected else content
