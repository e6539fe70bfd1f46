"""What the commands of old logs may store."""

from collections import UserList, defaultdict, deque  # noqa: F401
from copy import deepcopy  # noqa: F401
from dataclasses import asdict, dataclass, field, make_dataclass, replace  # noqa: F401
from uuid import UUID

import attrs
import pytest

from paxos_rsm.errors import CommandFailed, MachineFailed, UnreadableResult
from paxos_rsm.objects import Replicated, command
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from tests.support.raised import raised
from tests.unit.objects.old_engines.first_edition import of_first_edition
from tests.unit.objects.places import lenient
from tests.unit.objects.rounds import as_released, begun, call
from tests.unit.objects.samples import ID, Worker
from tests.unit.objects.scores import CONVERTED, Scores
from tests.unit.objects.state.rows import REASON, Rows, run_three_commands


@attrs.define
class Loose:
    number: int


@dataclass(frozen=True)
class Holder:
    loose: Loose | Worker


@pytest.mark.parametrize("annotation", [Loose, Loose | Worker, Holder])
def test_an_old_log_cannot_have_mutable_records(annotation):
    cls = type(
        "Shop", (Replicated,), {"__annotations__": {"x": dict[str, annotation]}, "__module__": __name__}
    )
    assert "mutable records" in raised(MachineFailed, lenient, cls)


def test_in_an_old_log_a_lost_change_is_only_logged(caplog):
    machine = lenient(Rows)
    run_three_commands(machine)
    assert machine.object.rows == {"a": [1, 5], "b": []}
    [message] = caplog.messages
    assert message.startswith(REASON)


def test_the_first_edition_converts_nothing():
    machine = of_first_edition(Scores)
    for name in CONVERTED:
        with pytest.raises(CommandFailed):
            call(machine, name)
    with pytest.raises(UnreadableResult):
        call(machine, "count")


class Zeros(dict):
    def __missing__(self, key):
        return 0


class Ledger(Replicated):
    totals: dict[str, int]
    groups: dict[str, int]

    @command
    def book(self, account: UUID) -> None:
        self.totals[account] = self.totals.get(account, 0) + 5
        self.groups = mine = defaultdict(int)
        mine["lost"] += 1

    @command
    def merge(self, account: UUID) -> None:
        self.totals = {str(account): 1, account: 2}

    @command
    def reset(self) -> None:
        self.totals = Zeros(ann=1)


def test_a_log_without_effects_replays_as_it_was_written():
    [machine] = begun(as_released(ObjectMachine(Ledger())))
    for _ in range(2):
        call(machine, "book", ID)
    assert (machine.object.totals, machine.object.groups) == ({str(ID): 5}, {})


def test_in_a_log_without_effects_the_later_of_two_equal_keys_wins():
    [machine] = begun(as_released(ObjectMachine(Ledger())))
    call(machine, "merge", ID)
    assert machine.object.totals == {str(ID): 2}


def test_a_log_without_effects_stores_the_items_of_a_subclass():
    [machine] = begun(as_released(ObjectMachine(Ledger())))
    call(machine, "reset")
    assert machine.object.totals == {"ann": 1}
