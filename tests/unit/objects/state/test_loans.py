"""Mutable records in the state behave as in plain Python, or the command fails and changes nothing."""

from collections import defaultdict, deque
from contextlib import suppress
from copy import deepcopy
from dataclasses import dataclass, field, make_dataclass
from functools import cached_property
from itertools import count
from random import Random
from typing import Any
from uuid import UUID, uuid4

import attrs
import pydantic
import pytest

from paxos_rsm.errors import CommandFailed
from paxos_rsm.objects import Events, Replicated, command, query
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.machine.object_folder import ObjectFolder
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from paxos_rsm.objects.machine.operations import DUMP, load_calls
from paxos_rsm.objects.state.journal import Journal
from paxos_rsm.objects.state.stack import retry_on_overflow
from tests.support.raised import raised
from tests.unit.objects.places import AT, call, restored, shape_of
from tests.unit.objects.record_programs import OPERATIONS, Jobs, PlainJobs, has_alias, programs
from tests.unit.objects.rounds import begun, execute, recorded, with_effects
from tests.unit.objects.state.records import Account, Box, Post, Savings

MISTAKES = {
    "two places": lambda ledger: ledger.accounts.update(b=ledger.accounts["a"]),
    "list is in two places": lambda ledger: setattr(ledger.fees, "entries", ledger.accounts["a"].entries),
    "Account.balance: Expected `int`": lambda ledger: setattr(ledger.fees, "balance", "1"),
    "Account.entries: Expected `list`": lambda ledger: setattr(ledger.fees, "entries", None),
    "Account.note would be lost": lambda ledger: setattr(ledger.fees, "note", ""),
    "got Savings": lambda ledger: setattr(ledger, "fees", Savings()),
    "Account cannot be stored": lambda ledger: ledger.fees.book(2**64),
}


class Ledger(Replicated):
    accounts: dict[str, Account]
    fees: Account = Account()
    booked: Events[Account] = Events()

    @command
    def open(self, name: str, deposit: int) -> Account:
        account = self.accounts[name] = Account()
        account.book(deposit)
        self.booked.send(account)
        account.book(-1)
        self.fees.book(1)
        return account

    @command(raises=ValueError)
    def withdraw(self, name: str, amount: int) -> None:
        self.fees.book(1)
        self.accounts[name].book(-amount)
        if self.accounts[name].total < 0:
            raise ValueError("overdrawn")

    @command
    def try_to_withdraw(self, name: str, amount: int) -> list[int]:
        entries = self.accounts[name].entries
        entries.append(0)
        try:
            self.withdraw(name, amount)
        except ValueError:
            entries.append(0)
        return entries

    @command(raises=TypeError)
    def make(self, mistake: str) -> None:
        self.accounts["a"].book(5)
        MISTAKES[mistake](self)

    @query
    def state(self) -> tuple[dict[str, Account], Account, list[Account]]:
        return self.accounts, self.fees, list(self.booked)

    @query(raises=TypeError)
    def preview(self) -> int:
        self.fees.book(100)
        return self.fees.balance


OPENED = {"a": Account(9, [10, -1])}, Account(1, [1]), [Account(10, [10])]


@pytest.fixture(params=["server", "alone"])
def ledger(request):
    """Calls the methods of a Ledger, on a server or directly. Its state starts as OPENED."""
    [machine], alone = begun(ObjectMachine(Ledger())), Ledger()

    def called(name, *arguments):
        return (
            call(machine, name, *arguments) if request.param == "server" else getattr(alone, name)(*arguments)
        )

    assert called("open", "a", 10) == Account(9, [10, -1])
    return called


def test_a_record_is_changed_after_it_is_stored_and_an_event_keeps_what_was_sent(ledger):
    """``open`` stores an account, books 10, sends it as an event, and books -1. The event lacks the -1."""
    assert ledger("state") == OPENED
    assert Ledger().fees == Ledger.fees == Account()  # the class's default is not shared


def test_a_failed_command_leaves_the_records_as_they_were(ledger):
    assert "overdrawn" in raised(ValueError, ledger, "withdraw", "a", 10)
    assert ledger("state") == OPENED


def test_a_failed_inner_command_is_undone_in_the_records_that_its_caller_holds(ledger):
    """The caller appends 0 before and after a withdrawal that fails. The -10 of the withdrawal is undone."""
    assert ledger("try_to_withdraw", "a", 10) == [10, -1, 0, 0]
    assert ledger("state")[:2] == ({"a": Account(9, [10, -1, 0, 0])}, Account(1, [1]))


@pytest.mark.parametrize("mistake", MISTAKES)
def test_a_change_that_cannot_be_stored_fails_the_command(ledger, mistake):
    assert mistake in raised(TypeError, ledger, "make", mistake)
    assert ledger("state") == OPENED


def test_only_a_command_changes_a_stored_record():
    [machine] = begun(ObjectMachine(Ledger()))
    assert "only a command" in raised(TypeError, call, machine, "preview")
    machine.object.fees.book(100)  # a change by the application is not stored
    call(machine, "open", "a", 10)
    assert call(machine, "state") == call(restored(machine), "state") == OPENED


@dataclass
class Basket:
    accounts: list[Account] = field(default_factory=list)
    numbers: deque[int] = field(default_factory=lambda: deque([1, 2]))
    counts: defaultdict[str, defaultdict[str, int]] = field(
        default_factory=lambda: defaultdict(lambda: defaultdict(int))
    )


class Bank(Replicated):
    def __init__(self):
        self.accounts: list[Account] = [Account() for _ in range(40)]
        self.basket: Basket = Basket()

    @command
    def book(self, account: Account, number: int, fails: bool) -> None:
        account.book(1)
        self.accounts[number].book(10)
        self.accounts.append(Account(7))
        if fails:
            raise ValueError

    @command
    def book_twice(self, account: Account) -> None:
        self.book(account, 1, False)
        self.book(account, 1, True)

    @command
    def try_to_book(self) -> list[Account]:
        first, second = self.accounts[:2]
        self.book(first, 1, False)
        with suppress(ValueError):
            self.book_twice(first)
        return [first, second]

    @command
    def book_all(self) -> int:
        for number in range(40):
            self.book(Account(), number, False)
        return len(vars(self)["_journal"].changes)

    @cached_property
    def first(self):
        return self.accounts[0]

    @command
    def book_first(self) -> None:
        self.first.book(1)

    @command
    def refuse(self) -> None:
        self.basket.counts["a"]["b"] += 1
        raise ValueError

    @command
    def refuse_each(self) -> int:
        for _ in self.basket.numbers:
            with suppress(ValueError):
                self.refuse()
        return len(self.basket.counts)

    @command(raises=TypeError)
    def collect(self, moves: bool) -> int:
        self.basket.accounts = self.accounts
        if moves:
            self.accounts = []
        return len(self.basket.accounts)

    @query(raises=TypeError)
    def count(self, added: int) -> int:
        self.basket.counts["a"]["b"] += added
        return self.basket.counts["a"]["b"]


def test_a_failed_inner_command_is_undone_in_its_arguments_and_in_the_commands_that_it_called():
    """``try_to_book`` books once, and then fails in ``book_twice``. Only the first booking remains."""
    machine = ObjectMachine(Bank())
    assert call(machine, "try_to_book") == Bank().try_to_book() == [Account(1, [1]), Account(10, [10])]
    assert machine.object.accounts[40:] == [Account(7)]


def test_a_failed_inner_command_does_not_disturb_a_loop_over_what_it_has_not_changed():
    assert call(ObjectMachine(Bank()), "refuse_each") == 0


def test_a_cached_property_does_not_keep_a_record_for_the_next_command():
    machine, alone = ObjectMachine(Bank()), Bank()
    for _ in range(2):
        call(machine, "book_first")
        alone.book_first()
    assert machine.object.accounts[0] == alone.accounts[0] == Account(2, [1, 1])


def test_an_inner_command_saves_only_the_records_that_it_uses():
    """``book_all`` returns the length of the undo log. Saving all 40 accounts in each call would give 40 * 40."""
    assert call(ObjectMachine(Bank()), "book_all") < 40 * 20


def test_a_collection_of_records_can_be_moved_into_a_record_but_not_shared_with_it():
    machine = ObjectMachine(Bank())
    assert "two places" in raised(TypeError, call, machine, "collect", False)  # shares the list
    assert call(machine, "collect", True) == 40  # moves it


def test_a_query_may_read_the_default_of_a_defaultdict_in_a_record():
    machine = ObjectMachine(Bank())
    assert call(machine, "count", 0) == 0
    assert "only a command" in raised(TypeError, call, machine, "count", 1)


@dataclass
class Cart:
    id: UUID = field(default_factory=uuid4)
    items: list[str] = field(default_factory=list)


class Carts(Replicated):
    declared: defaultdict[str, Cart]
    last: list[str]
    extras: dict[str, Any]

    def __init__(self):
        self.made: dict[str, Cart] = defaultdict(Cart)

    @command
    def add(self, name: str) -> list[UUID]:
        self.declared[name].items.append("bolt")
        self.extras.setdefault(name, []).append(1)
        return [self.declared[name].id, self.made[name].id]

    @command(raises=TypeError)
    def remember(self, copies: bool) -> None:
        items = self.declared["a"].items
        self.last = items.copy() if copies else items

    @query
    def items(self, name: str) -> tuple[list[str], Any]:
        return self.declared[name].items, self.extras.get(name)


def test_a_defaultdict_makes_each_record_with_its_class():
    """``add`` returns the random IDs of two carts, which are created at the first access and then stay."""
    machine = restored(*begun(ObjectMachine(Carts())))
    first, second = call(machine, "add", "a"), call(machine, "add", "b")
    assert len({*first, *second}) == 4
    machine = restored(machine)
    execute(machine, list(load_calls(machine.query(DUMP)[1:].decode())))
    assert len({*call(machine, "add", "d"), *call(machine, "add", "e")}) == 4
    assert call(machine, "add", "a") == first
    assert [call(machine, "items", name) for name in "ac"] == [(["bolt"] * 2, [1, 1]), ([], None)]


def test_an_attribute_cannot_share_a_collection_with_a_record():
    [machine] = begun(ObjectMachine(Carts()))
    assert "two places" in raised(TypeError, call, machine, "remember", False)  # stores the record's list
    call(machine, "remember", True)  # stores a copy


def test_the_application_reads_the_records_that_an_effect_has_stored():
    machine = with_effects(Ledger)
    [effect] = recorded(machine, [definition_of(Ledger).methods["open"].call(("a", 10), {})], 1)
    assert machine.object.fees == Account()
    machine.apply_effect(effect.encoded(), AT)
    assert machine.object.fees == Account(1, [1])


def test_a_constructor_cannot_store_a_record_twice():
    class Seats(Replicated):
        def __init__(self):
            self.seats: list[Account] = [Account()] * 2

    assert "two places" in raised(TypeError, ObjectMachine, Seats())


def stored(annotation, value, read_as=None):
    """Returns a value after a snapshot."""
    shape, later = (shape_of(each, "x") for each in (annotation, read_as or annotation))
    return later.read(shape.parts(shape.store(value, Journal())), Journal()).lend()


class Secretive(pydantic.BaseModel):
    _key: int = 0


@dataclass
class Empty:
    pass


@dataclass
class Link:
    next: "Link | None" = None


def test_a_value_that_would_come_back_different_is_refused():
    ring, chain = Link(), None
    ring.next = ring
    for _ in range(1001):
        chain = Link(chain)
    for annotation, value, reason in (
        (Secretive, Secretive(), "would be lost"),
        (Link, ring, "two places"),
        (Link, chain, "levels deep"),
        (Box[tuple[int, int]], Box((1,)), "2 elements"),
        (Box[dict[str, int]], Box([]), "Expected `dict`"),
        (Box[dict[str, int]], Box(defaultdict(count().__next__)), "constant default"),
        (Box[Any], Box([Account()]), "got `Account`"),
        (Post, {"titel": "a"}, "titel"),
        (Post, {"title": 1}, "Post.title"),
        (Account | Link, 1, "Account | Link"),
    ):
        assert reason in raised(TypeError, retry_on_overflow, stored, annotation, value)


def test_a_type_that_cannot_be_stored_is_refused():
    for annotation, reason in (
        (Box[complex], "Box.content: complex is not supported"),
        (Empty | make_dataclass("Empty", []), "same name"),
        (dict[Account, int], "frozen=True"),
        (set[Account], "frozen=True"),
    ):
        assert reason in raised(TypeError, shape_of, annotation, "x")


@pytest.mark.parametrize(
    "later",
    [
        make_dataclass(
            "Later",
            [("next", Link | None), ("one", int, 1), ("more", list[int], field(default_factory=list))],
        ),
        attrs.make_class(
            "Later",
            {
                "next": attrs.field(type=Link | None),
                "one": attrs.field(type=int, default=1),
                "more": attrs.field(type=list[int], factory=list),
            },
        ),
    ],
)
def test_a_new_field_gets_its_default_and_a_retired_one_is_dropped(later):
    assert stored(Link, Link(), later) == later(None, 1, [])
    assert stored(later, later(None), Link) == Link()
    assert "next" in raised(TypeError, stored, Empty, Empty(), later)


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "name"), [(ObjectMachine, b""), (ObjectFolder, b"one\0")])
def test_random_programs_have_the_results_of_plain_python(kind, name):
    """A program that raises, or that stores one record in two places, must fail and change nothing."""
    run, state = (definition_of(Jobs).methods[each] for each in ("run", "state"))
    for seed in range(15):
        rnd, plain, [machine] = Random(seed), PlainJobs(), begun(kind(Jobs()))
        snapshot, then = machine.snapshot(), plain.state()
        for steps, fails in programs(rnd, OPERATIONS):
            answer, changed = machine.apply(name + run.call((steps, fails), {}), AT), deepcopy(plain)
            results = changed.run(steps, False)
            if fails or has_alias(changed):
                error = "ValueError" if fails else "TypeError"
                assert error in raised(CommandFailed, run.result, answer), (seed, steps)
            else:
                assert run.result(answer) == results, (seed, steps)
                plain = changed
            if rnd.random() < 0.2:  # The snapshot is read only now, after later commands.
                other = kind(Jobs())
                other.restore(snapshot)
                assert state.result(other.query(name + state.call((), {}))) == then, seed
                machine = restored(machine)
                snapshot, then = machine.snapshot(), plain.state()
            assert state.result(machine.query(name + state.call((), {}))) == plain.state(), (seed, steps)


def test_a_query_cannot_change_a_record_that_has_only_immutable_fields():
    flat = make_dataclass("Count", [("number", int, 0)])

    class Boxes(Replicated):
        box: flat = flat()

        @query(raises=TypeError)
        def add(self, number: int) -> int:
            self.box.number += number
            return self.box.number

    assert call(with_effects(Boxes), "add", 0) == 0
    assert "only a command" in raised(TypeError, call, with_effects(Boxes), "add", 1)
