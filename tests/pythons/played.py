"""A program that says what its interpreter makes of the same classes, log and snapshot.

``python -m tests.pythons.played`` reads the output of an earlier run, if there is one, and continues its state.
``python -m tests.pythons.played forms`` prints the forms for ``stored_forms/``.
"""

import sys

import msgspec

from paxos_rsm.machines.base import CLOCK, VERSION, Position, Timeout
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from paxos_rsm.objects.machine.replay.forms import own_form
from paxos_rsm.objects.state.editions import Edition
from tests.campaigns.programs import class_versions
from tests.compatibility.recipes import own_forms
from tests.pythons.shop import HEART, Rarities, Shop, Titles

CALLS = [
    ("add", "bolt", frozenset(["steel", "small", "m8"])),
    ("add", "nut", frozenset()),
    ("add", "größe", frozenset([HEART])),
    ("draw",),
    ("sell", "bolt", HEART),
    ("sell", "bolt"),
    ("find", "n"),
    ("find", "("),
    ("close",),
]


def forms():
    """Returns the forms of the classes in ``shop.py``, of the ready-made ones, and of those that campaigns upgrade."""
    changed = {name: class_versions.made(parts) for name, parts in class_versions.SAFE.items()}
    classes = {"Shop": Shop, "Rarities": Rarities, "Titles": Titles} | changed
    return own_forms() | {name: own_form(definition_of(cls)) for name, cls in classes.items()}


def played(snapshot):
    """Executes CALLS after a snapshot, or from the beginning. Returns all that servers compare or send."""
    machine = ObjectMachine(Shop())
    if snapshot:
        machine.restore([bytes.fromhex(snapshot)])
    first = machine.announcements({VERSION: 1}, lambda: {VERSION: {machine.forms[VERSION]}})
    machine.time_out([*first, Timeout(CLOCK, 1_700_000_000_123)], Position(1, 0))
    methods = definition_of(Shop).methods
    calls = [methods[name].old.call(tuple(arguments), {}) for name, *arguments in CALLS]
    return {
        "answers": [repr(each) for each in machine.apply_batch(calls, Position(2, 0))],
        "running digest": machine.running_digest().hex(),
        "digest": machine.digest().hex(),
        "snapshot": b"".join(machine.snapshot()).hex(),
    }


if __name__ == "__main__":
    if sys.argv[1:] == ["forms"]:
        said = {cls.__name__: own_form(definition_of(cls), Edition.FIRST).content for cls in (Shop, Rarities)}
    else:
        earlier = msgspec.json.decode(sys.stdin.read() or "{}")
        said = played(earlier.get("snapshot"))
        said["forms"] = {name: [own.number, own.content] for name, own in forms().items()}
    sys.stdout.buffer.write(msgspec.json.encode(said) + b"\n")
