"""Sends an administrator's reads and edits to the machines of a VaultLog."""

import json

from paxos_rsm.machines.base import Position
from paxos_rsm.services.messages.calls import response_of
from paxos_rsm.services.messages.edits import EditRequest, encode_edit

DELETE = object()


def edit_call(path, value, tag=None):
    deletes = value is DELETE
    return encode_edit(EditRequest(path, not deletes, None if deletes else value, deletes, tag))


def ask(log, call):
    """Requires the same answer of all machines. Raises StatusError."""
    (result,) = {each.query(call) for each in log.machines}
    return json.loads(response_of(result).decode("utf-8", "surrogatepass"))


def read(log, *path):
    return ask(log, encode_edit(EditRequest(list(path))))["value"]


def submit(log, call):
    """Requires the same result of all machines. Raises StatusError."""
    log.slot += 1
    (result,) = {each.apply(call, Position(log.slot, 0)) for each in log.machines}
    response_of(result)


def edit(log, path, value):
    """Makes a dry run, and then the change. Returns what the dry run has listed."""
    preview = ask(log, edit_call(path, value))
    submit(log, edit_call(path, value, preview["tag"]))
    return preview["changes"]
