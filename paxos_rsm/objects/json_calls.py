"""Calls with JSON arguments and results, for callers without the class (``paxos-rsm call``).

The server only converts, because it has the types. Both requests are queries: ENCODE_CALL, and a list in MessagePack.

1. The caller sends the method's name, a list of JSON texts, and a map of named ones. It gets the encoded call.
2. The caller sends that call like any other.
3. The caller sends the name, the encoded result and an empty map. It gets JSON text. Release 0.2.0 refuses this.
"""

import json
from typing import Any

import msgspec

from paxos_rsm.objects.definition import Definition
from paxos_rsm.objects.json_values import JsonReader, to_json
from paxos_rsm.objects.methods import RETURNED, Method, refusal
from paxos_rsm.objects.state.stack import with_room

ENCODE_CALL = b"="
"""Begins such a query. No method has this name."""
DECODE = msgspec.msgpack.Decoder(tuple[str, list[str] | bytes, dict[str, str]]).decode


def encoded_call(definition: Definition, request: bytes) -> bytes:
    """Returns the answer to such a query."""
    try:
        name, given, named = DECODE(request)
    except (ValueError, RecursionError):
        return refusal("this is no call with JSON arguments")
    public = {key: each for key, each in definition.methods.items() if not key.startswith("_")}
    if name not in public:
        return refusal(f"{definition.name} has no method {name[:100]!r}; it has {', '.join(public)}")
    method = public[name]
    try:
        if isinstance(given, bytes):
            found: Any = json.dumps(with_room(to_json, method.result(RETURNED + given), method.returned))
        else:
            found = method.is_command, with_room(_call, method, given, named)
    except Exception as error:  # also of a validator
        return refusal(f"{method.title}: {str(error).removeprefix(f'{method.title}: ')}")
    return RETURNED + msgspec.msgpack.encode(found)


def _call(method: Method, texts: list[str], named: dict[str, str]) -> bytes:
    types = {each.name: each.annotation for each in method.parameters}
    given = dict(zip(types, texts, strict=False))
    if len(texts) > len(types) or not named.keys() <= types.keys() - given.keys():
        hint = ". A string that begins with NAME= needs the quotes of JSON" * bool(
            named.keys() - types.keys()
        )
        raise ValueError(f"it takes {', '.join(types) or 'no arguments'}{hint}")
    read = JsonReader().read_text
    return method.call_by_name({key: read(text, types[key], key) for key, text in (given | named).items()})
