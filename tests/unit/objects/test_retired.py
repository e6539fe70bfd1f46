"""What a class declares as retired must exist, and other commands must not use it."""

import pytest

from paxos_rsm.objects import Replicated, Retired, command
from paxos_rsm.objects.replay.forms import own_form
from paxos_rsm.objects.definition import definition_of


def test_the_form_of_the_class_lacks_what_is_retired():
    class Shop(Replicated):
        stock: int = 0
        colour: str = ""
        old = Retired("paint", "colour")

        @command
        def paint(self, colour: str) -> None:
            self.colour = colour

    form = own_form(definition_of(Shop)).content
    assert (form.retired, "colour" in form.attributes) == (["paint"], False)


def test_unknown_names_are_refused():
    class Shop(Replicated):
        old = Retired("paint")

    with pytest.raises(TypeError, match=r"Shop has no paint; remove it from Retired"):
        definition_of(Shop)


def test_a_timer_needs_the_attributes_of_its_command():
    """Snapshots do not have them, so servers that started later would execute the call in another state."""

    class Alarm(Replicated):
        volume: int = 0
        rings: int = 0
        old = Retired("set", "_ring", "volume")

        @command
        def set(self, volume: int) -> None:
            self.volume = volume
            self.after(5, self._ring)

        @command
        def _ring(self) -> None:
            self.rings += self.volume

    with pytest.raises(
        TypeError, match=r"Alarm._ring uses volume, and timers may still call it. First remove _ring"
    ):
        _ = own_form(definition_of(Alarm))


def test_other_commands_cannot_use_it():
    class Shop(Replicated):
        colour: str = ""
        old = Retired("colour")

        @command
        def sell(self) -> None:
            self.colour = "red"

    with pytest.raises(TypeError, match=r"Shop.sell uses colour, which Shop declares as Retired"):
        _ = own_form(definition_of(Shop))
