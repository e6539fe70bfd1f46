"""Arguments bind as in Python, also if the caller has another version of the method."""

from dataclasses import MISSING
from typing import Any

import pytest

from paxos_rsm.errors import InvalidArgument
from paxos_rsm.objects.call_encoding import CurrentMethod
from paxos_rsm.objects.methods import Marked


def earlier(self, order: int, days: int = 1, *, dry_run: bool = False): ...


def later(self, id: int, days: int = 2, *, force: bool = False, dry_run: bool = False, notes: list[int] = []):  # noqa: B006
    notes.append(id)
    return [days, force, dry_run, notes]


def result_of(*arguments, **named):
    caller, server = (CurrentMethod(object, "refund", Marked(each, True)) for each in (earlier, later))
    return caller.result(server.run(None, caller.call(arguments, named).partition(b"\0")[2]))


def test_keywords_travel_by_name_and_the_server_supplies_fresh_defaults():
    assert result_of(7, dry_run=True) == [2, False, True, [7]]
    assert result_of(8, 1) == [1, False, False, [8]]


@pytest.mark.parametrize(
    ("arguments", "named", "word"),
    [
        ((), {"order": 7}, "order"),
        ((7, 1), {"days": 1}, "days"),
        ((7, 1, True), {}, "Extra"),
        ((7, 1, True), {"dry_run": False}, "Extra"),
    ],
)
def test_a_call_that_python_would_refuse_is_refused(arguments, named, word):
    with pytest.raises(InvalidArgument, match=word):
        result_of(*arguments, **named)


def test_a_sentinel_default_keeps_its_identity():
    def is_omitted(self, value: Any = MISSING) -> bool:
        return value is MISSING

    method = CurrentMethod(object, "is_omitted", Marked(is_omitted, False))
    assert method.result(method.run(None, method.call((), {}).partition(b"\0")[2]))
