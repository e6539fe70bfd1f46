"""Retired names in the forms of 0.2.0."""

from paxos_rsm.objects import Replicated, Retired, command
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.machine.replay.forms import own_form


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
