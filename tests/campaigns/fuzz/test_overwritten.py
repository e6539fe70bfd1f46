"""Values that another client has written, and that mutations of real values rarely reach."""

import pytest

from tests.campaigns.fuzz.target import judge
from tests.campaigns.fuzz.targets import TARGETS
from tests.campaigns.fuzz.targets_coordination import Member

DEEP = pytest.param(b"[" * 200_000, id="deep")


@pytest.mark.parametrize(
    "plan",
    [
        b"",
        b"\xff",
        b"7",
        b"[1]",
        b'{"1": 7}',
        b'{"1": [[]]}',
        b'{"2": ["x"]}',
        b'{"1": ["0", "0"], "2": ["0"]}',
        DEEP,
    ],
)
def test_an_invalid_plan_is_rewritten(plan):
    assert judge(TARGETS["partition-plan"], plan) == "rewritten"


@pytest.mark.parametrize("offer", [b"", b"7", b"[[]]", b'"01"', DEEP])
def test_an_invalid_offer_gets_no_partitions(offer):
    assert judge(TARGETS["partition-offer"], offer) == "offers nothing"


def test_a_member_whose_offer_was_overwritten_writes_it_again_before_it_follows_the_plan():
    member = Member(2, b'{"2": ["0"]}', own_offer=b"x").follow()
    assert member.written is not None
    assert not member.owned


@pytest.mark.parametrize("value", [DEEP])
def test_a_value_that_is_nested_too_deeply(value):
    assert judge(TARGETS["view-value"], value) == "ValueError"
