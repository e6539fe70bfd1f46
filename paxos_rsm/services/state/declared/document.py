"""The bytes of a dump, and the reserved keys of its JSON.

::

    {"paxos_rsm_state":1,"shape":{...},"state":{...},"objects":[...]}

A *node* is a value of JSON that stands for a value of Python. All reserved keys begin with one ``$``, so a leading
``$`` in the user's keys is doubled.
"""

import codecs
import json
import re
from collections.abc import Callable
from typing import Any, NoReturn

from paxos_rsm.services.state.declared.problems import Unloadable, quoted
from paxos_rsm.services.state.declared.shape import SERVICE, Shape
from paxos_rsm.util.structs import record

FORMAT = 1
FORMAT_KEY = "paxos_rsm_state"
_BEGINNING = re.compile(rb'(\xef\xbb\xbf)?\s*\{\s*"paxos_rsm_state"\s*:')
"""It also matches a dump that an editor or jq has laid out, as for a test."""

TAG = "$"
"""The key of the name of a node's class."""
ID = "$id"
"""The key of an object's number, in the one node that has its content."""
REF = "$ref"
"""The only key of each other node for that object."""

Node = dict[str, Any]


@record
class StateDocument:
    """A dump as JSON's values."""

    shape: Shape
    state: Node
    """The service's attributes."""
    objects: list[Node]
    """The objects that are not written in place."""


def escaped(key: str) -> str:
    return "$" + key if key.startswith("$") else key


def unescaped(key: str) -> str:
    if not key.startswith("$"):
        return key
    if not key.startswith("$$"):
        raise Unloadable(f"it has the unknown key {quoted(key)}")
    return key[1:]


json_text = json.JSONEncoder(
    ensure_ascii=False, check_circular=False, allow_nan=False, separators=(",", ":")
).encode


def json_bytes(node: object) -> bytes:
    """Writes a surrogate as three bytes. As escapes, two adjacent ones would come back as one character."""
    return json_text(node).encode("utf-8", "surrogatepass")


def encode_document(document: StateDocument) -> bytes:
    whole = {FORMAT_KEY: FORMAT, "shape": document.shape, "state": document.state}
    if document.objects:
        whole["objects"] = document.objects
    return json_bytes(whole)


def is_declared_dump(dump: bytes) -> bool:
    """Whether these bytes have this format, and not that of a hand-written ``dump``."""
    return _BEGINNING.match(dump) is not None


def decode_document(dump: bytes, hook: Callable[[Node], Node] | None = None) -> StateDocument:
    """Parses bytes for which :func:`is_declared_dump` is true. Raises Unloadable. The reader checks the nodes."""
    whole = parse_json(dump, hook)
    number = whole.pop(FORMAT_KEY)
    if number != FORMAT:
        raise Unloadable(f"it has format {quoted(number)}. Upgrade paxos-rsm")
    shape = _checked_shape(whole.pop("shape", None))
    state = whole.pop("state", None)
    objects = whole.pop("objects", [])
    if whole or type(state) is not dict or type(objects) is not list:
        raise Unloadable("it is damaged, and does not consist of a shape, a state and objects")
    return StateDocument(shape, state, objects)


def decode_shape(encoded: bytes) -> Shape:
    """Parses the shape in the terms. Raises Unloadable."""
    return _checked_shape(parse_json(encoded))


def parse_json(data: bytes, hook: Callable[[Node], Node] | None = None) -> Any:
    """Raises Unloadable. ``hook`` may replace each object."""
    decoder = (
        _DECODER if hook is None else json.JSONDecoder(parse_constant=_refuse_constant, object_hook=hook)
    )
    try:
        return decoder.decode(data.removeprefix(codecs.BOM_UTF8).decode("utf-8", "surrogatepass"))
    except (ValueError, RecursionError) as error:
        raise Unloadable(f"it is damaged, and is not valid JSON ({error})") from None


def _refuse_constant(name: str) -> NoReturn:
    raise ValueError(f"it has {name}")


_DECODER = json.JSONDecoder(parse_constant=_refuse_constant)


def _checked_shape(shape: Any) -> Shape:
    if type(shape) is not dict or SERVICE not in shape:
        raise Unloadable("it is damaged, and has no shape")
    for name, fields in shape.items():
        if type(fields) is not dict or any(type(text) is not str for text in fields.values()):
            raise Unloadable(f"it is damaged in the shape of {quoted(name)}")
    return shape
