"""Machines that apply one log, each with its own version of a class."""

import itertools
import sys
import types

from paxos_rsm.machines.base import CLOCK, VERSION, Position, Timeout
from paxos_rsm.machines.effects import RoundStart, Work
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.machine.object_folder import ObjectFolder
from paxos_rsm.objects.machine.object_machine import ObjectMachine

SHOP = """
import attrs, enum, pydantic, uuid
from dataclasses import dataclass, field
from decimal import Decimal
from collections import defaultdict
from typing import Final, Literal, NotRequired, TypedDict
from paxos_rsm.objects import Replicated, Retired, command, query

class Size(enum.Enum):
    SMALL = 1
    {member}

{record}
    name: str
    size: Size = Size.SMALL
    {field}

class Shop(Replicated):
    items: dict[str, Item]
    {attribute}

    @command
    def put(self, name: str) -> None:
        self.items[name] = Item(name=name)

    @command
    def run(self, statement: str) -> None:
        try:
            exec(statement, globals(), dict(self=self))
        except ValueError:
            pass

    @query
    def get(self, expression: str) -> str:
        return str(eval(expression))
    {more}
"""
RECORDS = [
    "@dataclass\nclass Item:",
    "@dataclass(frozen=True)\nclass Item:",
    "@attrs.define\nclass Item:",
    "class Item(pydantic.BaseModel):",
    "class Item(pydantic.BaseModel, frozen=True):",
]
NUMBERS = itertools.count(1)


class Servers:
    """Machines that apply one log. The first one leads."""

    def __init__(self, monkeypatch, record, is_folder):
        self._monkeypatch, self._record, self._is_folder = monkeypatch, record, is_folder
        self._prefix = b"a\0" if is_folder else b""
        self.machines = [self.started(), self.started()]
        self.notify()

    def started(self, **changes):
        """Returns a new machine for SHOP, with ``changes`` filled into the template."""
        module = types.ModuleType(f"shop_{next(NUMBERS)}")
        self._monkeypatch.setitem(sys.modules, module.__name__, module)
        parts = (
            {"record": self._record} | dict.fromkeys(["member", "field", "attribute", "more"], "") | changes
        )
        exec(SHOP.format(**parts), vars(module))
        return (ObjectFolder if self._is_folder else ObjectMachine)(module.Shop())

    def restart(self, index, **changes):
        """Restarts one server from its snapshot, with a changed class."""
        machine = self.started(**changes)
        machine.restore(self.machines[index].snapshot())
        self.machines[index] = machine

    def deploy(self, **changes):
        """Restarts all servers with a changed class, and activates it."""
        for index in range(len(self.machines)):
            self.restart(index, **changes)
        self.notify()

    def notify(self):
        """Logs the leader's version notice, which activates its class if all servers have it."""
        hashes = {each.forms[VERSION] for each in self.machines[1:]}
        notice = [Timeout(CLOCK, 1), *self.machines[0].announcements({VERSION: 1}, lambda: {VERSION: hashes})]
        at = Position(next(NUMBERS), 0)
        for machine in self.machines:
            machine.time_out(notice, at)

    def effect_of(self, work):
        """Returns the effects that the leader computes for a command or a timeout."""
        effects = []
        start = RoundStart((1, 1, next(NUMBERS)), 1, 1, 1 << 20)
        self.machines[0].begin_round([Work(work)], start, lambda found, _parts: effects.extend(found))
        return effects

    def call(self, name, *arguments):
        """Runs a command on all servers, asserts that they agree, and returns the result."""
        method = definition_of(type(self.machines[0].object)).methods[name]
        call = self._prefix + method.call(arguments, {})
        effects, at = self.effect_of(call), Position(next(NUMBERS), 0)
        [[answer], *_] = [machine.apply_effects(None, [call], effects, at) for machine in self.machines]
        assert len({machine.running_digest() for machine in self.machines}) == 1
        assert not any(machine.quarantined for machine in self.machines)
        return method.result(answer)

    def time_out(self, timer):
        """Fires a timer, and returns whether all servers applied its effect."""
        timeout = Timeout(timer, timer)
        effects, at = self.effect_of(timeout), Position(next(NUMBERS), 0)
        return {each.apply_timeouts([timeout], effects, at) for each in self.machines} == {True}

    def get(self, expression):
        """Returns the answers of all servers."""
        method = definition_of(type(self.machines[0].object)).methods["get"]
        request = self._prefix + method.call([expression], {})
        return [method.result(machine.query(request)) for machine in self.machines]
