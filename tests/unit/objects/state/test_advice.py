"""What the logs of servers may contain of an error."""

import enum

import msgspec
import pytest

from paxos_rsm.objects.state.advice import advice, advice_in, without_values


class Colour(enum.Enum):
    RED = "red"


def test_only_marked_errors_are_for_the_logs():
    assert advice_in(advice(TypeError("write this"))) == "write this"
    assert advice_in(advice(TypeError("my secret"), "write this")) == "write this"
    assert advice_in(TypeError("my secret")) == ""


def test_messages_of_msgspec_are_left_out_if_they_may_have_values():
    for kind, value, told in (
        (int, "secret", "Expected `int`, got `str`"),
        (Colour, "secret", "another value"),
    ):
        with pytest.raises(msgspec.ValidationError) as refused:
            msgspec.convert(value, kind)
        assert without_values(refused.value, "another value") == told
