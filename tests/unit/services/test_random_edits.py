"""Edits random paths of random states. A failure names its seed.

An edit must do what an assignment or a deletion in Python does to a copy, or nothing. Three members must stay equal,
although one undoes from an old dump, one loads snapshots, and one is killed and replays its log.
"""

import json
from collections import Counter, deque
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest
from google.protobuf.message import Message

from paxos_rsm.grpcio import ServiceMachine
from paxos_rsm.machines.base import Position
from paxos_rsm.net.builtin.codes import StatusError
from paxos_rsm.services.state.declared.values import encode_values
from tests.support import declared_states
from tests.support.declared_states import Box, Crate, Holder, Link, Note, Pair, RandomState, matched_objects
from tests.support.edits import DELETE, ask, edit_call, submit
from tests.support.till import restored
from tests.support.vault import RAISED, VaultLog, call_of, stubs

SEEDS = 30
EDITS = 12
CLASSES = declared_states.declared(Holder).classes
FIELDS = {
    Box: ["content", "items"],
    Link: ["next"],
    Note: ["text", "at"],
    Pair: ["left"],
    Crate: ["count", "seal", "label"],
    declared_states.Label: ["text"],
}


class Keeper(ServiceMachine, stubs.VaultServicer):
    state_classes = Holder.state_classes
    value: Any = None

    def Do(self, request, context):
        self.value = None
        raise KeyError


def node_of(value):
    return json.loads(encode_values(CLASSES, {"": value}).decode("utf-8", "surrogatepass"))[""]


def keys_of(value):
    """Returns the fields, plain keys or indexes."""
    if isinstance(value, dict):
        return [key for key in value if type(key) in (str, int, type(None))] + ["new"]
    if type(value) in (list, deque, tuple):
        return list(range(len(value)))
    if type(value) is SimpleNamespace:
        return list(vars(value))
    return FIELDS.get(type(value), [])


def is_container(value):
    return isinstance(value, dict) or type(value) in (list, deque, tuple)


def part_of(owner, key):
    if isinstance(owner, dict):
        return owner.get(key)
    return owner[key] if is_container(owner) else getattr(owner, key)


def draw_path(rng, service):
    """Returns a path, and the owner of its last step."""
    path, owner = ["value"], service
    while (
        (keys := keys_of(part_of(owner, path[-1])))
        and len(path) < 8
        and (len(path) == 1 or rng.random() < 0.8)
    ):
        owner = part_of(owner, path[-1])
        path.append(rng.choice(keys))
    return path, owner


def draw_value(rng):
    scalar = RandomState(rng.random()).scalar()
    return rng.choice((DELETE, DELETE, scalar, scalar, 7, "words", [7], {"a": 7}, {7}))


def do_in_python(owner, key, value):
    old = part_of(owner, key)
    if value is DELETE:
        del owner[key]
    elif type(value) in (list, dict, set) and isinstance(old, type(value)):  # it may be shared
        old.clear()
        getattr(old, "extend" if type(value) is list else "update")(value)
    elif type(old) is SimpleNamespace and type(value) is dict:
        vars(old).update(value)
    elif is_container(owner):
        owner[key] = value
    elif isinstance(owner, Message) and value is None:
        owner.ClearField(key)
    else:
        setattr(owner, key, value)


def run_edits(seed, counts):
    rng = Random(seed)
    log = VaultLog(Keeper(), Keeper(), Keeper())
    for each in log.machines:
        each.load(declared_states.dump(RandomState(seed).holder()))
    snapshot, entries = list(log.machine.snapshot()), []
    for _ in range(EDITS):
        expected = restored(Keeper(), log.machine)
        # Most owners are lists, so this prefers the classes that have had few edits.
        paths = [draw_path(rng, expected) for _ in range(8)]
        path, owner = min(paths, key=lambda each: counts[type(each[1])])
        value = draw_value(rng)
        node = value if value is DELETE else node_of(value)
        call = edit_call(path, node, "any")
        try:
            preview = ask(log, call)
            call = edit_call(path, node, preview["tag"])
            submit(log, call)
        except StatusError:
            counts["refused"] += 1
        else:
            entries.append((call, log.slot))
            if preview["changes"]:
                do_in_python(owner, path[-1], value)
                counts[type(owner)] += 1

        event = rng.choice(("undo", "snapshot", "kill", "none"))
        if event == "undo":
            assert log.do("") == RAISED
            entries.append((call_of("Do", ""), log.slot))
        elif event == "snapshot":
            log.machines[1] = restored(Keeper(), log.machine)
        elif event == "kill":
            log.machines[2] = Keeper()
            log.machines[2].restore(snapshot)
            for command, slot in entries:
                log.machines[2].apply(command, Position(slot, 0))
        matched_objects(log.machine.value, expected.value)
        assert len({each.digest() for each in log.machines}) == 1


@pytest.mark.slow
def test_each_edit_changes_exactly_its_value_or_nothing_on_all_members():
    counts = Counter()
    for seed in range(SEEDS):
        try:
            run_edits(seed, counts)
        except Exception as error:
            error.add_note(f"seed {seed}")
            raise
    for kind in ("refused", list, dict, deque, Box, Link, Note, SimpleNamespace, Crate):
        assert counts[kind], kind
