"""A class does without what it declares as retired."""

import pytest

from paxos_rsm.errors import InvalidArgument
from paxos_rsm.objects import Replicated, Retired, command
from tests.unit.objects.rounds import call, with_effects


def test_a_command_cannot_store_a_retired_attribute():
    class Shop(Replicated):
        colour: str = ""
        old = Retired("colour", "unknown")

        @command
        def sell(self) -> None:
            self.colour = "red"

    with pytest.raises(InvalidArgument, match="retired"):
        call(with_effects(Shop), "sell")
