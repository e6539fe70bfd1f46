"""Calls and answers: callers refuse invalid arguments, and get the exceptions of methods."""

from dataclasses import dataclass

import pytest

from paxos_rsm.errors import CommandFailed, InvalidArgument
from paxos_rsm.objects.call_encoding import CurrentMethod
from paxos_rsm.objects.methods import Marked
from tests.support.raised import raised


class Full(Exception): ...


@dataclass(frozen=True)
class Report:
    tags: frozenset[str]
    by_number: dict[int, set[str]]


class Shop:
    def add(self, item: str, count: int = 1, *, note: str = "") -> tuple[str, int, str]:
        return item, count, note

    def report(self) -> Report:
        return Report(frozenset("fedcba"), {2: set("zyx"), 1: set()})


def method(name, raises=()):
    """Returns a method of Shop as a command that declares the exceptions ``raises``."""
    return CurrentMethod(Shop, name, Marked(getattr(Shop, name), True, raises))


def run(called, *arguments, **named):
    """Encodes a call, runs it on a new Shop, and decodes the result."""
    call = called.call(arguments, named)
    return called.result(called.run(Shop(), call.partition(b"\0")[2]))


def test_arguments_and_results_survive_encoding():
    assert run(method("add"), "bolt", note="x") == ("bolt", 1, "x")
    assert run(method("add"), count=2, item="nut") == ("nut", 2, "")


def test_wrong_arguments_fail_before_anything_is_sent():
    for arguments, reason in (
        (("bolt", "many"), "Shop.add: Expected `int`, got `str` - at `count`"),
        ((), "Shop.add: Missing required argument 'item'"),
        (("bolt", 1, "x", 4), "Shop.add: Extra positional arguments"),
        ((object(),), "Shop.add: Expected `str`, got `object`"),
    ):
        assert raised(InvalidArgument, method("add").call, arguments, {}).startswith(reason), arguments


@pytest.mark.parametrize(("arguments", "named"), [((True,), {}), ((), {"dry": True})])
def test_only_a_server_that_lacks_a_parameter_advises_a_deployment(arguments, named):
    class NewShop:
        def report(self, dry: bool = False) -> None: ...

    newer = CurrentMethod(NewShop, "report", Marked(NewShop.report, True, ()))
    answer = method("report").run(Shop(), newer.call(arguments, named).partition(b"\0")[2])
    assert "Deploy" in raised(InvalidArgument, newer.result, answer)
    assert "Deploy" not in raised(InvalidArgument, method("report").call, arguments, named)


def test_the_server_refuses_an_argument_of_the_wrong_type():
    called = method("add")
    with pytest.raises(InvalidArgument, match=r"Shop.add: Expected `str`, got `int` - at `item`"):
        called.result(called.run(Shop(), b"\x91\x05"))  # the arguments [5]


def test_all_servers_give_the_same_bytes_for_a_set():
    called = method("report")
    answer = called.run(Shop(), b"\x90")  # no arguments
    assert called.result(answer) == Report(frozenset("abcdef"), {1: set(), 2: set("xyz")})
    assert b"\x96\xa1a\xa1b\xa1c\xa1d\xa1e\xa1f" in answer  # msgpack for "a" to "f", sorted


def test_a_declared_exception_reaches_the_caller():
    class Fuller(Full): ...

    called = method("add", (Full,))
    with pytest.raises(Full, match=r"bolt"):
        called.result(called.raised(Fuller("bolt")))


def test_the_caller_learns_only_the_type_of_an_undeclared_or_unsendable_exception():
    called = method("add", (Full,))
    for error, words in (
        (KeyError("secret"), "raised KeyError"),
        (Full(object()), "raised Full with arguments that cannot be sent"),
    ):
        refusal = raised(CommandFailed, called.result, called.raised(error))
        assert refusal.startswith(f"Shop.add {words}. The state has not changed")
        assert "secret" not in refusal


def test_an_answer_of_the_store_says_how_to_name_the_object():
    """A call without an object's name reaches the key-value store, which answers in its own format."""
    for answer in (b"", b"\x12\x59the bytes are not a command"):
        with pytest.raises(CommandFailed, match=r"Shop.add: .*client.object\(CLASS, NAME\)"):
            method("add").result(answer)
