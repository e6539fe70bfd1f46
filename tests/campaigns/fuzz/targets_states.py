"""The dumps of a declared state, which come from snapshots and backups."""

import json
import sys
from random import Random
from types import SimpleNamespace
from zlib import crc32

from paxos_rsm.errors import MachineFailed
from paxos_rsm.services.state.declared.built_in import BUILT_IN
from paxos_rsm.services.state.declared.document import decode_shape, json_bytes
from paxos_rsm.services.state.declared.problems import Unloadable
from tests.campaigns.fuzz.target import Target, require
from tests.support.declared_states import (
    MigratedTextHolder,
    RandomTextState,
    TextHolder,
    declared,
    dump,
    load,
)

TAGS = [
    *BUILT_IN,
    *declared(TextHolder).classes.by_name,
    "Forbidden",
    f"{__name__}.Forbidden",
    "os.system",
    "self",
]
KEYS = [
    "$",
    "$id",
    "$ref",
    "$unset",
    "$extra",
    "$unknown",
    "$absent",
    "value",
    "factory",
    "maxlen",
    "zone",
    "bits",
]
VALUES = [None, True, 0, 1, -1, 1 << 70, 1e308, "", "../..", "9" * 5000, [], {}, [[1, 2]], {"$ref": 0}]


class Forbidden(SimpleNamespace):
    """No annotation names this class."""

    def __new__(cls, *arguments):
        sys.exit("a dump has created an instance of a class that the code does not allow")


def _make(rng):
    return None, dump(RandomTextState(rng.getrandbits(32)).holder())


def _containers(node):
    waiting = [node]
    while waiting:
        node = waiting.pop()
        if isinstance(node, dict | list) and node:
            yield node
            waiting.extend(node.values() if isinstance(node, dict) else node)


def _edit_nodes(data):
    """Few edits of bytes leave valid JSON. So this repairs the rest by editing the nodes of a real dump instead."""
    rng = Random(crc32(data))
    document = json.loads(_make(rng)[1].decode("utf-8", "surrogatepass"))
    containers = list(_containers([document["state"], document.get("objects")]))[1:]
    for _ in range(rng.choice((1, 1, 3))):
        container = rng.choice(containers)
        new = rng.choice((rng.choice(TAGS), rng.choice(VALUES), rng.choice(containers)))
        new = json.loads(json.dumps(new))
        if isinstance(container, list):
            container.insert(rng.randint(0, len(container)), new)
        elif rng.random() < 0.2:
            container.pop(rng.choice([*container, "$"]), None)
        else:
            container[rng.choice([*container, rng.choice(KEYS)])] = new
    return json_bytes(document)


def _loader(cls):
    def take(data):
        service = load(cls, data)
        try:
            again = dump(service)
        except (
            TypeError
        ) as error:  # an edit can make a state that no dump has, such as a set of mutable objects
            require("no annotation" not in str(error), f"the reader has built a foreign class: {error}")
            return
        require(dump(load(cls, again, cls.code_version)) == again, "it changes when it is loaded again")

    return take


def _migrate(data):
    if data.startswith(b'{"paxos_rsm_state":'):  # other bytes would go to the migration, as an own dump
        return _loader(MigratedTextHolder)(data)
    return _loader(TextHolder)(data)


def _make_shape(rng):
    shape = declared(TextHolder).classes.shape
    names = rng.sample(sorted(shape), 2)
    part = {name: shape[name] for name in (*names, "self")}
    return part, json_bytes(part)


_JSON = {"is_proto": False, "blows_up": False}
TARGETS = (
    Target("state-dump", _make, _loader(TextHolder), (MachineFailed,), mend=_edit_nodes, **_JSON),
    Target("state-migration", _make, _migrate, (MachineFailed,), mend=_edit_nodes, **_JSON),
    Target("state-shape", _make_shape, decode_shape, (Unloadable,), **_JSON),
)
