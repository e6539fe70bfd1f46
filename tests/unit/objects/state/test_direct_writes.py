"""A write past the journal fails its command, and leaves no trace."""

from functools import cached_property

import pytest

from paxos_rsm.errors import CommandFailed
from paxos_rsm.objects import Replicated, command, query
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.machine.object_folder import ObjectFolder
from tests.unit.objects.rounds import call, effects_of, execute, with_effects


class Plain(Replicated):
    colour: str = "blue"
    sizes: list[int]

    @command
    def run(self, body: str) -> None:
        exec(body, {"self": self})

    @query
    def look(self, body: str = "") -> str:
        exec(body, {"self": self})
        return self.colour


class Caching(Plain):
    @cached_property
    def length(self) -> int:
        return len(self.colour)


RUN = definition_of(Plain).methods["run"]
WRITES = [
    "self.__dict__.update(colour='red')",
    "vars(self)['sizes'] = [1]",
    "object.__setattr__(self, 'colour', 'red')",
    "del self.__dict__['colour']",
    "self.__dict__.clear()",
]


@pytest.mark.parametrize("cls", [Plain, Caching])
@pytest.mark.parametrize("body", [*WRITES, "self.colour = 'green'; vars(self)['colour'] = 'red'"])
def test_a_command_fails(cls, body):
    machine = with_effects(cls)
    with pytest.raises(CommandFailed, match="setattr"):
        call(machine, "run", body)
    assert machine.digest() == with_effects(cls).digest()


@pytest.mark.parametrize("ending", ["raise KeyError", "self.colour = 'green'"])
def test_undoing_a_command_also_undoes_its_write(ending):
    machine = with_effects(Plain)
    effects_of(machine, [RUN.call([f"vars(self)['colour'] = 'red'; {ending}"], {})])
    assert call(machine, "look") == "blue"


def test_a_command_in_a_folder_fails_and_creates_no_object():
    folder = with_effects(Plain, ObjectFolder)
    [answer] = execute(folder, [b"a\0" + RUN.call([WRITES[0]], {})])
    with pytest.raises(CommandFailed, match="setattr"):
        RUN.result(answer)
    assert folder.size()[0] == 0


def test_reading_the_dict_and_filling_a_cached_property_work():
    machine = with_effects(Caching)
    call(machine, "run", "setattr(self, 'colour', vars(self)['colour'] * self.length)")
    assert call(machine, "look", "self.length") == "blue" * 4
