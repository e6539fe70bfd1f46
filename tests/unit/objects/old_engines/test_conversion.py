"""An object whose log has no effects gets them without waiting for the members that are down."""

import msgspec
import pytest

from paxos_rsm import Replicated, command
from paxos_rsm.errors import InvalidArgument, MachineFailed
from paxos_rsm.machines.base import VERSION, NewForm, Timeout
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.json_calls import ENCODE_CALL
from paxos_rsm.objects.machine.object_folder import ObjectFolder
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from paxos_rsm.objects.machine.old_notices import STRICT
from paxos_rsm.objects.machine.replay.text_forms import text_form
from paxos_rsm.objects.machine.with_objects import StoreWithObjects
from paxos_rsm.store.codec import KvCodec
from tests.unit.objects.rounds import AT, as_released, call, effects_of, proposal

DOWN = None


class Shop(Replicated):
    sold: int = 0

    @command
    def sell(self) -> int:
        self.sold += 1
        return self.sold


class NamedShop(Shop):
    name: str = ""


FIRST_NOTICES = {"a version": Timeout(VERSION, 1), "a form": proposal(as_released(ObjectMachine(Shop())))}
SELL = definition_of(Shop).methods["sell"]


@pytest.fixture(params=FIRST_NOTICES)
def member(request):
    """Returns a function that starts a member on an old log with one sale."""

    def started(cls=Shop):
        machine = ObjectMachine(cls())
        machine.time_out([FIRST_NOTICES[request.param]], AT)
        assert call(machine, "sell") == 1
        assert not machine.has_effects
        return machine

    return started


@pytest.mark.parametrize("returning", [Shop, NamedShop])
def test_a_member_that_was_down_converts_when_it_returns(member, returning):
    leader, late = member(), member(returning)
    form = proposal(leader, member(), DOWN, lowest=0)
    leader.time_out([form], AT)
    sales = [SELL.call((), {})]
    effects = effects_of(leader, sales)
    late.time_out([form], AT)
    for machine in (leader, late):
        [answer] = machine.apply_effects(None, sales, effects, AT)
        assert SELL.result(answer) == 2
    assert late.digest() == leader.digest()


def test_a_member_that_returns_without_an_attribute_stops(member):
    form = proposal(member(NamedShop), member(NamedShop), DOWN, lowest=0)
    with pytest.raises(MachineFailed, match="which this class lacks"):
        member().time_out([form], AT)


def test_commands_are_refused_while_a_connected_member_has_another_class(member):
    leader = member()
    leader.time_out([proposal(leader, member(NamedShop), DOWN, lowest=0)], AT)
    with pytest.raises(InvalidArgument, match="same release and class"):
        SELL.result(leader.apply(SELL.call((), {}), AT))


def test_a_call_with_json_works_before_the_conversion(member):
    """An operator needs it to replace a value that cannot be converted."""
    machine = member()
    answer = machine.query(ENCODE_CALL + msgspec.msgpack.encode(("sell", [], {})))
    _, encoded = msgspec.msgpack.decode(answer[1:])
    machine.apply(encoded, AT)
    assert machine.object.sold == 2


def test_an_object_with_effects_waits_for_a_member_that_is_down():
    """It accepts commands meanwhile, so nothing justifies stopping a member that has another class."""
    released, leader = ObjectMachine(Shop()), ObjectMachine(Shop())
    released.local.form = text_form(definition_of(Shop))
    leader.time_out([proposal(released)], AT)
    assert not isinstance(proposal(leader, DOWN), NewForm)
    assert isinstance(proposal(leader, leader), NewForm)
    assert call(leader, "sell") == 1


@pytest.mark.parametrize("kind", [ObjectMachine, ObjectFolder])
def test_the_strict_rules_of_an_old_log_survive_snapshots(kind):
    machine, other = (StoreWithObjects(KvCodec(), {"one": kind(Shop())}) for _ in range(2))
    [timer] = machine.versions
    machine.time_out([Timeout(timer, 1)], AT)
    earlier = list(machine.snapshot())
    machine.time_out([Timeout(timer, STRICT)], AT)
    for snapshot, is_strict in ((machine.snapshot(), True), (earlier, False)):
        other.restore(snapshot)
        assert other.objects["one"].stored.journal.is_strict is is_strict
