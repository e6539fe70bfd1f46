"""Where old logs and old clients differ from plain Python."""

import time
from dataclasses import dataclass, field

import msgspec
import pytest

from paxos_rsm.machines.base import Timeout
from paxos_rsm.objects import Replicated, command
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from paxos_rsm.objects.machine.replay.forms import own_form
from paxos_rsm.objects.state.editions import Edition
from tests.unit.objects.old_engines.first_edition import of_first_edition
from tests.unit.objects.plain_classes import Account, Failing, ShopError, TooFew, account, with_old_log
from tests.unit.objects.rounds import AT, call, proposal, time_out


def test_decorators_begin_with_the_edition_also_for_timers():
    """The first edition skips decorators above ``@command``, which limit the amount to 50 and double the result."""
    machine = of_first_edition(Account)
    assert call(machine, "withdraw", 60) == 40
    call(machine, "later", 60)
    [timer] = machine.take_timers()

    # After the upgrade, the limit refuses the timer's withdrawal of 60.
    time_out(machine, [proposal(machine), Timeout(timer.timer, timer.armed)])
    assert call(machine, "withdraw", 1) == 2 * 39


def test_a_changed_decorator_is_a_changed_command():
    then, now = (definition_of(account(limit)) for limit in (50, 51))
    assert "withdraw" in own_form(now).problems(own_form(then).content)
    assert "later" in own_form(now).problems(own_form(then).content)
    assert own_form(now).problems(own_form(then, Edition.FIRST).content) == ""


def test_old_clients_and_old_logs_get_an_exception_in_the_old_encoding():
    """The old encoding has only the declared class and the exception's arguments."""
    earlier = b"\1" + msgspec.msgpack.encode(("ShopError", ["2 of bolt missing"]))
    assert ObjectMachine(Failing()).apply(b"fail\0\x91\0", AT) == earlier  # fail(0) from an old client
    sent = definition_of(Failing).methods["fail"].old.call((0,), {})
    assert of_first_edition(Failing).apply(sent, AT) == earlier


def test_an_exception_in_the_old_encoding_is_rebuilt_without_formatting_its_message_again():
    class Shop(Replicated):
        @command(raises=TooFew)
        def take(self) -> None:
            raise TooFew("bolt", missing=2)

    with pytest.raises(TooFew, match=r"^2 of bolt missing$"):
        call(of_first_edition(Shop), "take")


class Stamped(ShopError):
    def __init__(self):
        self.at = time.time()


@dataclass
class Dated(ShopError):
    at: float = field(default_factory=time.time)


@pytest.mark.parametrize("kind", [Stamped, Dated])
def test_fields_that_differ_between_servers_stay_out_of_the_answers_of_an_old_log(kind):
    class Shop(Replicated):
        @command(raises=ShopError)
        def take(self) -> None:
            raise kind()

    machine = with_old_log(Shop)
    sent = definition_of(Shop).methods["take"].old.call((), {})
    assert machine.apply(sent, AT) == b"\1" + msgspec.msgpack.encode(("ShopError", []))
