"""Dataclasses and models in old logs."""

from collections import Counter

import msgspec
import pytest
from pydantic import Field

from paxos_rsm.errors import MachineFailed
from paxos_rsm.objects import Leased, Replicated, command
from paxos_rsm.objects.leasing import END
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from paxos_rsm.objects.methods import Outcome
from tests.support.raised import raised
from tests.unit.objects.machine.diary import begin_form, restarted
from tests.unit.objects.places import AT, call, lenient
from tests.unit.objects.rounds import as_released
from tests.unit.objects.state.model_classes import Cash, Receipt, Shop, Tip, with_fields


def test_an_invalid_dataclass_in_an_old_log_is_still_executed():
    request = b"tip\0" + msgspec.msgpack.encode([[{"cents": 0}]])
    machine = lenient(Shop)
    assert machine.apply(request, AT) == b"\0\1"  # returned 1
    assert machine.apply(b"place\0" + msgspec.msgpack.encode(["a", None]), AT) == b"\0\xc0"

    # The newest edition validates the argument.
    begin_form(machine)
    assert b"greater than 0" in machine.apply(request, AT)
    assert b"missing" in machine.apply(b"tip\0" + msgspec.msgpack.encode([[{}]]), AT)


def test_in_an_old_log_a_new_field_begins_when_all_servers_have_it():
    first, second = with_fields(id=int), with_fields(id=int, priority=(int, 0))
    old, new = as_released(ObjectMachine(first())), as_released(ObjectMachine(second()))
    begin_form(old, new)
    assert call(old, "add", {"id": 1}).id == 1
    assert call(new, "add", {"id": 1, "priority": 5}).priority == 0  # the new field is ignored
    assert (old.digest(), old.running_digest()) == (new.digest(), new.running_digest())

    # All servers have the field.
    restored = restarted(old, second)
    begin_form(new, restored)
    assert [call(each, "add", {"id": 2, "priority": 5}).priority for each in (new, restored)] == [5, 5]
    assert new.digest() == restored.digest()

    # Another type or constraint of an existing field is refused.
    for changed in (with_fields(id=str), with_fields(id=(int, Field(gt=0)))):
        assert "Job.id changed" in raised(MachineFailed, restarted, old, changed)


class Early(Replicated):
    """Releases without editions ran this class, but could not send its models and Counters."""

    calls: int = 0

    @command
    def take(self, paid: Cash | None, by_name: dict[str, Cash], counts: list[Counter[str]]) -> None:
        self.calls += 1

    @command
    def later(self) -> None:
        self.after(1, self.take, Cash(), {}, [])

    @command
    def either(self) -> Tip | Receipt | Cash:
        self.calls += 1
        return Cash()

    @command
    def borrow(self) -> Leased[None]:
        return self.lease(1, self.pay)

    @command
    def pay(self) -> Cash:
        self.calls += 1
        return Cash()


@pytest.mark.parametrize(
    ("name", "arguments"),
    [
        ("take", [{}, {}, []]),
        ("take", [None, [], []]),
        ("take", [None, {}, [[["a", 1]]]]),
        ("later", []),
        ("either", []),
        (END, [1]),
    ],
)
def test_calls_that_failed_in_earlier_releases_fail_until_the_next_edition(name, arguments):
    machine, request = lenient(Early), name.encode() + b"\0" + msgspec.msgpack.encode(arguments)
    call(machine, "borrow")
    before = machine.digest()
    assert machine.apply(request, AT)[0] != Outcome.RETURNED
    assert machine.digest() == before
    begin_form(machine)
    assert machine.apply(request, AT)[0] == Outcome.RETURNED
