"""What ``@not_replicated`` and ``@private`` mean for a class, and what ``self`` offers in a marked method."""

from functools import partial, singledispatchmethod, wraps
from types import SimpleNamespace

import grpc
import pytest

from paxos_rsm.grpcio import ServiceChannel, ServiceMachine, not_replicated, private
from paxos_rsm.services.machine.terms import decode_terms
from paxos_rsm.services.messages.schema import schema_of
from paxos_rsm.testing import ServiceTester
from tests.support.desk import Desk, DeskStub, Slip, stubs
from tests.support.till import logged_terms, noticed


def wrapped(method):
    @wraps(method)
    def wrapper(self, request, context):
        return method(self, request, context)

    return wrapper


def echo():
    return lambda self, request, context: request


def subclass(**attributes):
    return type("Changed", (Desk,), attributes)


def test_the_terms_lack_marked_methods():
    terms = decode_terms(logged_terms(noticed(Desk())))
    assert {each.name for each in terms.methods.values()} == {"Put", "Await", "Drop", "Count"}


@pytest.mark.parametrize(("mark", "paths"), [(private, "private_paths"), (not_replicated, "unreplicated")])
def test_a_mark_counts_below_or_above_a_decorator_and_for_overrides(mark, paths):
    for method in mark(wrapped(echo())), wrapped(mark(echo())):
        marked = subclass(Drop=method)
        for cls in marked, type("Child", (marked,), {"Drop": echo()}):
            assert "/desk.Desk/Drop" in getattr(schema_of(cls), paths)
    assert "/desk.Desk/Drop" not in getattr(schema_of(Desk), paths)


def bare(method):
    return lambda self, request, context: method(self, request, context)


def in_default(method):
    return lambda self, request, context, method=method: method(self, request, context)


def in_table(method):
    table = {"method": method}
    return lambda self, request, context: table["method"](self, request, context)


class InObject:
    def __init__(self, method):
        self.method = method

    def __get__(self, instance, owner):
        return self if instance is None else partial(self.method, instance)


@pytest.mark.parametrize(("mark", "paths"), [(private, "private_paths"), (not_replicated, "unreplicated")])
@pytest.mark.parametrize(
    ("above", "below"),
    [(bare, wrapped), (bare, bare), (in_default, bare), (InObject, bare), (in_table, wrapped)],
)
def test_a_mark_counts_below_a_decorator_without_wraps(mark, paths, above, below, monkeypatch):
    monkeypatch.setattr("paxos_rsm.services.messages.marks._marked_names", set())

    class Marked(Desk):
        @above
        @mark
        @below
        def Drop(self, request, context):
            return request

        @above
        @below
        def Count(self, request, context):
            return request

    for cls in Marked, type("Child", (Marked,), {"Drop": echo()}):
        assert "/desk.Desk/Drop" in getattr(schema_of(cls), paths)
        assert "/desk.Desk/Count" not in getattr(schema_of(cls), paths)


def test_a_class_does_not_get_the_mark_of_an_earlier_one_with_its_name():
    def with_decorator(decorator):
        class Edited(Desk):
            @decorator
            def Drop(self, request, context):
                return request

        return Edited

    assert "/desk.Desk/Drop" not in schema_of(with_decorator(private)).public
    assert "/desk.Desk/Drop" in schema_of(with_decorator(wrapped)).public


def test_one_variant_of_a_dispatched_method_can_be_private():
    method = singledispatchmethod(echo())
    method.register(Slip, private(echo()))
    assert "/desk.Desk/Drop" not in schema_of(subclass(Drop=method)).public


def test_methods_that_a_thread_cannot_run_are_refused():
    async def coroutine(self, request, context): ...

    async def generator(self, request, context):
        yield request

    for method in coroutine, generator, staticmethod(echo()):
        with pytest.raises(TypeError, match="plain `def One"):
            subclass(One=method)()
    with pytest.raises(TypeError, match="both @private and @not_replicated"):
        subclass(One=private(echo()))()


class Helped(Desk):
    limit = 3

    def One(self, request, context):
        return Slip(text=self.plain() + self.static() + self.of_class())

    def Other(self, request, context):
        return setattr(self, "limit", 4) if request.number else getattr(self, request.text)

    def plain(self):
        return "a"

    @staticmethod
    def static():
        return "b"

    @classmethod
    def of_class(cls):
        return "c"


@pytest.mark.slow
def test_self_has_helpers_and_super():
    class Child(Helped):
        def One(self, request, context):
            assert isinstance(self, ServiceMachine)
            return super().One(request, context)

    assert DeskStub(ServiceTester(Child).channel()).One(Slip()).text == "abc"


@pytest.mark.parametrize(
    "use", [Slip(text="texts"), Slip(text="limit"), Slip(text="time_ms"), Slip(number=1)]
)
def test_self_has_no_state(use):
    with pytest.raises(grpc.RpcError, match=r"cannot use self\.") as raised:
        DeskStub(ServiceTester(Helped).channel()).Other(use)
    assert raised.value.code() == grpc.StatusCode.UNKNOWN


def test_the_log_names_a_forgotten_mark(caplog):
    forgetful = subclass(Drop=lambda self, request, context: context.channel)
    with pytest.raises(grpc.RpcError, match=r"context\.channel"):
        DeskStub(ServiceTester(forgetful).channel()).Drop(Slip())
    assert "@not_replicated" in caplog.text


def test_a_class_with_only_such_methods_is_told_that_it_needs_a_command():
    methods = {"Both": not_replicated(echo()), "dump": Desk.dump, "load": Desk.load}
    with pytest.raises(TypeError, match="needs a unary command"):
        type("Chat", (ServiceMachine, stubs.DeskServicer), methods)()


def test_a_refused_upload_names_its_cause():
    client = SimpleNamespace(submit=None)
    with pytest.raises(grpc.RpcError, match="this channel cannot"):
        DeskStub(ServiceChannel(client)).Up(iter([]))
