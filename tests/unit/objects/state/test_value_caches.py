"""The cached properties of values in the state."""

from dataclasses import dataclass
from functools import cached_property

import attrs
import pytest

from paxos_rsm.objects import Replicated, command, query
from paxos_rsm.objects.machine.object_folder import ObjectFolder
from tests.unit.objects.places import AT, call, lenient, restored, strict
from tests.unit.objects.rounds import with_effects


def _words(self):
    return self.text.split()


@dataclass(frozen=True)
class Note:
    text: str
    words = cached_property(_words)


@attrs.frozen
class SlottedNote:
    text: str
    words = cached_property(_words)


@attrs.frozen(slots=False)
class OpenNote:
    text: str
    words = cached_property(_words)


@pytest.mark.parametrize("kind", [Note, SlottedNote, OpenNote])
@pytest.mark.parametrize("machine_of", [with_effects, strict])
def test_the_caches_of_values_in_the_state_last_for_one_call(kind, machine_of):
    """Each call pops from the cached list of words. A cache that survived would return "one" next."""

    class Board(Replicated):
        notes: dict[str, tuple[kind, ...]]

        @command
        def pin(self, note: kind) -> None:
            self.notes["top"] = (note,)

        @command
        def take(self) -> str:
            return self.notes["top"][0].words.pop()

        @query
        def peek(self) -> str:
            return self.notes["top"][0].words.pop()

    for machine in (lenient(Board), machine_of(Board)):
        call(machine, "pin", kind("one two"))
        digest = machine.digest()
        assert [call(machine, name) for name in ("peek", "peek", "take")] == ["two"] * 3
    assert call(machine, "take") == "two"
    assert machine.digest() == digest


@attrs.frozen(slots=False)
class CheckedNote:
    text: str
    words = cached_property(_words)

    def __attrs_post_init__(self):
        assert self.words


class Wall(Replicated):
    notes: list[CheckedNote]

    @command
    def pin(self) -> None:
        self.notes.append(CheckedNote("one"))


@pytest.mark.parametrize("machine_of", [with_effects, strict])
def test_a_cache_filled_by_a_post_init_hook_does_not_change_the_restored_digest(machine_of):
    machine, folder = machine_of(Wall), ObjectFolder(Wall())
    call(machine, "pin")
    folder.apply(b"a\0pin\0\x90", AT)
    assert restored(machine).digest() == machine.digest()
    assert restored(folder).digest() == folder.digest()
