"""Programs that rely on how release 0.3 passed arguments and results."""

from dataclasses import dataclass
from datetime import date, datetime
from decimal import Decimal
from functools import wraps
from ipaddress import IPv4Address
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from uuid import UUID
from zoneinfo import ZoneInfo

import pydantic
import pytest

from paxos_rsm.errors import CommandFailed, InvalidArgument
from paxos_rsm.objects import Events, Replicated, command, query
from paxos_rsm.objects.remote import AsyncObject
from tests.unit.objects.rounds import execute, with_effects

VARIABLE, DAY = "PAXOS_RSM_OBJECT_CALLS", date(2030, 1, 1)


def remote(cls):
    machine = with_effects(cls)

    async def submit(request, **_):
        return execute(machine, [request])[0]

    async def ask(request, **_):
        return machine.query(request)

    return AsyncObject(SimpleNamespace(submit=submit, query=ask), cls)


def by_position(method):
    return wraps(method)(lambda self, *arguments: method(self, *arguments))


def with_other_names(method):
    return wraps(method)(lambda self, a, b, c: method(self, a, b, c))


def with_keywords(method):
    return wraps(method)(lambda self, *arguments, **named: (*method(self, *arguments, **named), *named))


@pytest.mark.parametrize(
    ("decorators", "keywords"),
    [
        ([by_position, command], ()),
        ([command, by_position], ()),
        ([with_other_names, query], ()),
        ([by_position, command, with_keywords], ()),
        ([with_keywords, command], ("count",)),
    ],
)
async def test_a_wrapper_gets_keywords_only_if_it_can_take_them(decorators, keywords):
    def order(self, user: str, size: int = 1, count: int = 1):
        return user, size, count

    for decorate in decorators:
        order = decorate(order)
    shop = remote(type("Shop", (Replicated,), {"order": order}))
    assert await shop.order("anna", count=2) == ("anna", 1, 2, *keywords)
    assert await shop.order("anna") == ("anna", 1, 1)


@dataclass
class Profile:
    name: str


@dataclass
class User(Profile):
    email: str


class Shop(Replicated):
    notes: Events[Any] = Events()

    @command
    def note(self, value: Any) -> str:
        self.notes.send(DAY)
        return repr(value)

    @query
    def summary(self):
        return Decimal("9.90"), {1}

    @query
    def profile(self) -> Profile:
        return User("anna", "private")

    @query
    def zone(self, moment: datetime) -> str:
        return str(moment.tzinfo)


@pytest.mark.parametrize("value", ["0.3", '"0.3"\r', "0.3.0"])
async def test_the_variable_selects_the_old_encoding(monkeypatch, value):
    new = remote(Shop)
    monkeypatch.setenv(VARIABLE, value)
    old = remote(Shop)
    assert (await old.note(DAY), await new.note(DAY)) == ("'2030-01-01'", repr(DAY))
    assert await old.watch(Shop.notes, after=0).next() == "2030-01-01"
    assert await old.summary() == ["9.90", [1]]
    assert await old.zone(datetime(2030, 1, 1, tzinfo=ZoneInfo("Europe/Berlin"))) == "UTC+01:00"
    assert await old.profile() == Profile("anna")
    with pytest.raises(CommandFailed, match="subclass"):
        await new.profile()


class Link(pydantic.BaseModel):
    url: pydantic.HttpUrl


class Name(str): ...


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (Path, Path("a")),
        (list[IPv4Address | None], [IPv4Address(1)]),
        (Link, Link(url="http://localhost/")),
        (Name, Name("a")),
        (UUID | str, UUID(int=1)),
        (UUID | str, str(UUID(int=1))),
        (list[int] | set[int], {1}),
        (Profile | User, User("a", "b")),
    ],
)
async def test_the_variable_does_not_harm_newer_types(monkeypatch, annotation, value):
    class Echo(Replicated):
        @command
        def echo(self, value: annotation) -> annotation:
            return value

    monkeypatch.setenv(VARIABLE, "0.3")
    assert await remote(Echo).echo(value) == value


def test_another_value_is_refused(monkeypatch):
    monkeypatch.setenv(VARIABLE, "true")
    with pytest.raises(InvalidArgument, match=VARIABLE):
        remote(Shop)
