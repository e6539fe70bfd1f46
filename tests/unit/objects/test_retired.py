"""A class does without what it declares as retired."""

import pytest

from paxos_rsm.errors import InvalidArgument
from paxos_rsm.objects import Replicated, Retired, command
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.replay.forms import own_form
from tests.unit.objects.rounds import call, with_effects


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


def test_a_command_cannot_store_a_retired_attribute():
    class Shop(Replicated):
        colour: str = ""
        old = Retired("colour", "unknown")

        @command
        def sell(self) -> None:
            self.colour = "red"

    with pytest.raises(InvalidArgument, match="retired"):
        call(with_effects(Shop), "sell")
