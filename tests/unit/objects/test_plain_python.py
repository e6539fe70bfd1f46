"""Decorators, exceptions and signatures behave on a server as in plain Python, or the class is objected to."""

import functools
import time
from typing import ClassVar, Final

import pydantic
import pytest

from paxos_rsm import ClientError, UnreadableResult
from paxos_rsm.errors import CommandFailed
from paxos_rsm.objects import Replicated, command, query
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from paxos_rsm.objects.remote import AsyncObject
from tests.unit.objects.old_engines.first_edition import of_first_edition
from tests.unit.objects.plain_classes import (
    ERRORS,
    Account,
    Colour,
    Failing,
    Item,
    Order,
    at_most,
    with_old_log,
)
from tests.unit.objects.rounds import AT, call, proposal, with_effects


class Carrier:
    """A fake client that passes calls directly to a machine."""

    def __init__(self, machine):
        self._machine = machine

    async def submit(self, command, **_):
        return self._machine.apply(command, AT)

    async def query(self, request, **_):
        return self._machine.query(request)


def served(cls):
    """Returns a client's handle to a new object of the class, without a network."""
    return AsyncObject(Carrier(ObjectMachine(cls())), cls)


class Generous(Account):
    @at_most(60)
    @command(raises=ValueError)
    def withdraw(self, amount: int) -> int:
        return super().withdraw(amount - 5)


@pytest.mark.parametrize("cls", [Account, Generous])
@pytest.mark.parametrize("amount", [10, 55, 58, 80])
async def test_decorators_run_as_in_plain_python(cls, amount):
    plain, remote = cls(), served(cls)
    try:
        expected = plain.withdraw(amount)
    except ValueError as error:
        with pytest.raises(ValueError, match=str(error)):
            await remote.withdraw(amount)
    else:
        assert await remote.withdraw(amount) == expected
    assert await remote.read() == plain.read()


def without_wraps(method):
    def inner(self, amount: int) -> int:
        return method(self, amount)

    return inner


def with_user(method):
    @functools.wraps(method)
    def inner(self):
        return method(self, 1)

    return inner


def awaited(method):
    @functools.wraps(method)
    async def inner(self, amount):
        return method(self, amount)

    return inner


def in_office_hours(method):
    @functools.wraps(method)
    def inner(self, amount):
        if time.time() > 0:
            raise ValueError("closed")
        return method(self, amount)

    return inner


@pytest.mark.parametrize(
    ("decorator", "word", "is_still_served"),
    [
        (without_wraps, "functools.wraps", False),
        (property, "property", False),
        (classmethod, "classmethod", True),
        (with_user, "arguments", True),
        (awaited, "async", True),
    ],
)
def test_a_decorator_that_cannot_run_is_named_and_changes_nothing(decorator, word, is_still_served):
    class Shop(Replicated):
        @decorator
        @command
        def sell(self, amount: int) -> int:
            return amount

    machine = ObjectMachine(Shop())
    [objection] = machine.objections
    assert word in objection
    assert f"{__file__}:" in objection
    assert not is_still_served or call(machine, "sell", 3) == 3


def test_a_decorator_that_reads_a_clock_is_skipped_only_in_an_old_log():
    class Shop(Replicated):
        @in_office_hours
        @command(raises=ValueError)
        def sell(self, amount: int) -> int:
            return amount

    assert call(with_old_log(Shop), "sell", 3) == 3
    with pytest.raises(ValueError, match="closed"):
        call(with_effects(Shop), "sell", 3)


async def test_a_decorator_below_command_or_query_needs_no_wraps_and_may_be_a_cache():
    class Shop(Replicated):
        @command
        @without_wraps
        def sell(self, amount):
            return amount

        @query
        @functools.cache  # noqa: B019
        def share(self, parts: int) -> int:
            return 6 // parts

    assert await served(Shop).call(Shop.sell, 3) == await served(Shop).sell(3) == 3
    with pytest.raises(CommandFailed, match="ZeroDivisionError"):
        await served(Shop).share(0)


def test_an_override_must_be_declared_and_a_default_may_have_any_type():
    class Careless(Account):
        later = None

        def withdraw(self, amount): ...

        @command
        def close(self, reason: str = None) -> None: ...  # noqa: RUF013

    [override] = definition_of(Careless).objections
    assert "@command" in override
    assert call(ObjectMachine(Careless()), "close") is None


def test_an_override_inherits_declared_exceptions_except_in_the_first_edition():
    class Polite(Account):
        @command
        def withdraw(self, amount: int) -> int:
            return super().withdraw(amount)

    machine = of_first_edition(Polite)
    with pytest.raises(CommandFailed):
        call(machine, "withdraw", 60)
    machine.time_out([proposal(machine)], AT)  # begins the newest edition
    with pytest.raises(ValueError, match="more than"):
        call(machine, "withdraw", 60)


def test_a_setter_that_reads_a_clock_fails_only_in_an_old_log():
    class Page(Replicated):
        changed: float = 0.0

        def _set_text(self, _text):
            self.changed = time.time()

        text = property(fset=_set_text)

        @command
        def edit(self) -> None:
            self.text = "new"

    with pytest.raises(CommandFailed):
        call(with_old_log(Page), "edit")
    machine = with_effects(Page)
    call(machine, "edit")
    assert machine.object.changed


def test_an_attribute_that_looks_like_a_constant_gets_a_warning(caplog):
    class Base(Replicated):
        LIMIT: ClassVar[int] = 1
        OTHER: ClassVar[int] = 1

    class Typed(Base):
        LIMIT: int = 3
        OTHER = 3
        SIZE: Final[int] = 2

    assert definition_of(Typed).objections == []
    assert [each.getMessage().split()[0] for each in caplog.records] == ["Typed.LIMIT", "Typed.SIZE"]


class _Tally(Replicated):
    STEP: Final = 2
    __seen: list[int]

    def __init__(self):
        self.__count: int = 0
        self.__seen: list[int] = []

    @command
    def add(self) -> int:
        self.__count += self.STEP
        return self.__count


def test_name_mangled_attributes_and_final_constants_work():
    machine = ObjectMachine(_Tally())
    assert [call(machine, "add"), call(machine, "add")] == [2, 4]
    assert "__seen" in definition_of(_Tally).shapes  # as in existing snapshots


# ---- exceptions --------------------------------------------------------------------------------------------


@pytest.mark.parametrize("number", range(len(ERRORS)))
def test_a_declared_exception_keeps_its_class_message_and_fields(number):
    expected, got = ERRORS[number], None
    try:
        call(ObjectMachine(Failing()), "fail", number)
    except Exception as error:
        got = error
    assert (type(got), str(got), got.args, vars(got)) == (
        type(expected),
        str(expected),
        expected.args,
        vars(expected),
    )


@pytest.mark.parametrize("declared", [ValueError, pydantic.ValidationError])
def test_an_exception_that_cannot_be_rebuilt_arrives_as_its_base_class(declared):
    class Shop(Replicated):
        @command(raises=declared)
        def order(self) -> None:
            Order(count=0)

    with pytest.raises(ValueError, match="validation error for Order") as caught:
        call(ObjectMachine(Shop()), "order")
    assert type(caught.value) is ValueError


# ---- signatures and results --------------------------------------------------------------------------------


class Signed(Replicated):
    @command(raises=KeyError)
    def everything(self, a: int, /, b: int = 2, *rest: Item, c: int, d: int = 4, **more: Colour) -> str:
        return repr((a, b, rest, c, d, more))

    @command
    def required_last(self, a: int = 1, *, b: int) -> str:
        return repr((a, b))

    @command
    def listed(self, tags: list[str] = ["new"]) -> str:  # noqa: B006
        return repr(tags)

    @query
    def clashing(this, method: int, timeout_s: int, self: int, arguments: int) -> str:
        return repr((method, timeout_s, self, arguments))


@pytest.mark.parametrize(
    ("name", "arguments", "named"),
    [
        ("everything", (1,), {"c": 3}),
        ("everything", (1, 5, Item("x", (1,)), Item("y", ())), {"z": Colour.RED, "c": 3, "a": Colour.RED}),
        ("required_last", (), {"b": 2}),
        ("listed", (), {}),
        ("clashing", (), {"method": 1, "timeout_s": 2, "self": 3, "arguments": 4}),
    ],
)
async def test_every_signature_works(name, arguments, named):
    expected, remote = getattr(Signed(), name)(*arguments, **named), served(Signed)
    assert await getattr(remote, name)(*arguments, **named) == expected
    if name == "clashing":
        assert await AsyncObject.call(remote, Signed.clashing, **named) == expected
        assert remote._query(Signed.clashing, **named)[0].name == name


def test_a_result_that_cannot_be_decoded_says_that_the_command_was_executed():
    with pytest.raises(UnreadableResult, match="was executed") as caught:
        definition_of(Signed).methods["listed"].result(b"\0\5")  # 5 instead of a str
    assert isinstance(caught.value, ClientError)
    assert not isinstance(caught.value, ValueError)
