"""The call by which an administrator reads or edits a declared state. No port serves it, so it needs a session.

Its request is a JSON object, in a permanent format::

    path      the fields, keys and indexes that lead to a value
    set       the new value, or
    delete    true
    if        the tag of a dry run, or "any"

As a query, it is a read or a dry run, and its response is JSON too. As a command, it makes the change.
"""

import json
from typing import Any, NamedTuple

from paxos_rsm.services.messages.calls import CALLER, decode_call, encode_call, metadata_of
from paxos_rsm.util.printable import printable
from paxos_rsm.v1.servicer_pb2 import ServiceCall

EDIT_STATE = "/paxos_rsm.State/Edit"
ANY_TAG = "any"
NESTING_MAX = 24
"""Maximum levels of a request. A deeper one could exceed the recursion limit of only some members."""
_ENCODED_PATH = EDIT_STATE.encode()


class EditRequest(NamedTuple):
    path: list[Any]
    sets: bool = False
    value: Any = None
    deletes: bool = False
    tag: str | None = None

    @property
    def is_change(self) -> bool:
        return self.sets or self.deletes


def encode_edit(edit: EditRequest) -> bytes:
    """Returns the whole call."""
    request = {"path": edit.path, "delete": edit.deletes, "if": edit.tag}
    if edit.sets:
        request["set"] = edit.value
    return encode_call(EDIT_STATE, json.dumps(request, ensure_ascii=False).encode("utf-8", "surrogatepass"))


def decode_edit(request: bytes) -> EditRequest:
    """Raises ValueError."""
    try:
        fields = json.loads(request)
    except RecursionError:
        raise ValueError(f"it has more than {NESTING_MAX} levels") from None
    _check_nesting(fields)
    if type(fields) is not dict or type(fields.get("path")) is not list:
        raise ValueError("it has no path")
    deletes = fields.get("delete") is True
    if deletes and "set" in fields:
        raise ValueError("it both sets and deletes")
    return EditRequest(fields["path"], "set" in fields, fields.get("set"), deletes, fields.get("if"))


def _check_nesting(request: Any) -> None:
    level = [request]
    for _ in range(NESTING_MAX):
        containers = [
            each.values() if type(each) is dict else each for each in level if type(each) in (dict, list)
        ]
        level = [each for container in containers for each in container]
    if level:
        raise ValueError(f"it has more than {NESTING_MAX} levels")


def with_administrator(command: bytes, name: str) -> bytes:
    """Gives an edit the name that the server has authenticated, in place of any that its client claims."""
    if _ENCODED_PATH not in command:  # quicker than decoding each command
        return command
    call = decode_call(command)
    if call.path != EDIT_STATE:
        return command
    return encode_call(EDIT_STATE, call.request, [(CALLER, name)] if name else [])


def administrator_of(call: ServiceCall) -> str:
    """Empty if the client had no certificate."""
    return str(dict(metadata_of(call.metadata)).get(CALLER, ""))


def path_text(call: ServiceCall) -> str:
    """Returns text that ``--at`` accepts, such as ``self.jobs['j1']['priority']``. Empty for a malformed request."""
    try:
        path = decode_edit(call.request).path
    except ValueError:
        return ""
    steps = [f"[{step!r}]" for step in path]
    if path and type(path[0]) is str and path[0].isidentifier():
        steps[0] = f".{path[0]}"
    return printable("self" + "".join(steps))


def edit_text(call: ServiceCall) -> str:
    """Shows the call on one line, for ``replay`` and ``dev``."""
    try:
        edit = decode_edit(call.request)
    except ValueError:
        return f"state {call.request!r}"
    text = f"state --at {path_text(call)}"
    if edit.sets:
        text += f" --set {json.dumps(edit.value)}"
    if edit.deletes:
        text += " --delete"
    if edit.tag is not None:
        text += f" --if {edit.tag}"
    if name := administrator_of(call):
        text += f" by {name}"
    return printable(text)
