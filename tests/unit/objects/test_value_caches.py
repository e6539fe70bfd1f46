"""The cached properties of values in the state."""

from dataclasses import dataclass
from functools import cached_property

import attrs
import pytest

from paxos_rsm.objects import Replicated, command, query
from tests.unit.objects.places import call, lenient, strict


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
def test_the_caches_of_values_in_the_state_last_for_one_call(kind):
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

    for machine in (lenient(Board), strict(Board)):
        call(machine, "pin", kind("one two"))
        digest = machine.digest()
        assert [call(machine, name) for name in ("peek", "peek", "take")] == ["two"] * 3
    assert call(machine, "take") == "two"
    assert machine.digest() == digest
