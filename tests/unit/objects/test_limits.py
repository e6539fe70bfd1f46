"""Constraints of pydantic and annotated_types on parameters."""

from typing import Annotated

import msgspec
import pytest
from annotated_types import Le, MinLen
from pydantic import AfterValidator, Field, PositiveInt, constr

from paxos_rsm.errors import InvalidArgument
from paxos_rsm.objects import Replicated, command, query
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.old_encoding.old_call_encoding import old_method
from paxos_rsm.objects.state.editions import Edition


class Till(Replicated):
    @command
    def pay(
        self,
        amount: Annotated[int, Field(gt=0)],
        tips: Annotated[list[PositiveInt], MinLen(1)] | None = None,
        code: constr(pattern="^[a-z]+$") = "",
        shares: dict[str, Annotated[float, Le(1)]] = Field(default_factory=dict),  # noqa: B008
        count: int = Field(1, lt=10),
    ) -> int:
        return amount * count

    @query
    def double(
        self, first: int = 0, number: Annotated[int, AfterValidator(lambda n: 2 * n)] = Field(gt=0)
    ) -> int:
        return number


PAY, DOUBLE = (definition_of(Till).methods[name] for name in ("pay", "double"))
GOOD = {"amount": 5, "tips": None, "code": "", "shares": {}, "count": 1}


@pytest.mark.parametrize(
    ("wrong", "path"),
    [
        ({"amount": -50}, "amount"),
        ({"tips": [1, 0]}, r"tips\[1\]"),
        ({"tips": []}, "tips"),
        ({"code": "A"}, "code"),
        ({"shares": {"a": 1.5}}, "shares.a"),
        ({"count": 10}, "count"),
    ],
)
def test_only_earlier_editions_execute_a_call_beyond_the_limits(wrong, path):
    # The caller refuses the arguments.
    with pytest.raises(InvalidArgument, match=path):
        PAY.call((), GOOD | wrong)

    # So does a server with the newest edition.
    data = msgspec.msgpack.encode(list((GOOD | wrong).values()))
    with pytest.raises(InvalidArgument, match=path):
        PAY.result(old_method(PAY, Edition.EFFECTS).run(Till(), data))

    # Earlier editions return amount * count, and accept the arguments for a timer.
    for edition in (Edition.FIRST, Edition.PLAIN_PYTHON):
        assert PAY.result(old_method(PAY, edition).run(Till(), data)) in (5, -50, 50)
        assert old_method(PAY, edition).call((), GOOD | wrong, for_timer=True) == b"pay\0" + data


def test_a_field_gives_the_default_or_requires_the_argument():
    assert definition_of(Till).objections == []
    assert PAY.result(PAY.run(Till(), PAY.call((5,), {}).partition(b"\0")[2])) == 5
    assert PAY.old.call((5,), {}) == PAY.old.call((), GOOD)
    with pytest.raises(InvalidArgument, match="number"):
        DOUBLE.call((), {})


def test_a_query_gets_arguments_that_were_validated_once():
    """The validator doubles the argument, so 4 becomes 8 and not 16."""
    assert DOUBLE.result(DOUBLE.run(Till(), DOUBLE.call((), {"number": 4}).partition(b"\0")[2])) == 8
    with pytest.raises(InvalidArgument, match="number"):
        DOUBLE.result(DOUBLE.run(Till(), msgspec.msgpack.encode([0, -1])))
