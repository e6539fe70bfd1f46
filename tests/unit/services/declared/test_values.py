"""What the writer refuses, the limits of depth, and what the reader says about a damaged dump."""

import decimal
import enum
import gc
import json
from collections import defaultdict
from dataclasses import dataclass, field
from datetime import datetime, timedelta, tzinfo
from importlib import import_module
from typing import Any, Generic, TypeVar

import pytest
from google.protobuf.internal import api_implementation

from paxos_rsm.errors import MachineFailed
from paxos_rsm.services.state.declared.dumps import load_state
from tests.support.declared_states import (
    Box,
    Crate,
    Holder,
    Key,
    Link,
    Pair,
    create,
    declared,
    dump,
    holding,
    load,
    restored,
)
from tests.support.protos import compiled

T = TypeVar("T")


class BigBox(Box):
    pass


class Text(str):
    pass


class Zone(tzinfo):
    def utcoffset(self, moment):
        return timedelta(0)


class Invented(enum.IntEnum):
    KNOWN = 1

    @classmethod
    def _missing_(cls, value):
        member = int.__new__(cls, value)
        member._name_, member._value_ = "OTHER", value
        return member


@dataclass(eq=False)
class User:
    name: str

    def __hash__(self):
        return hash(self.name)


@dataclass(frozen=True)
class Route:
    stops: list[Any] = field(compare=False)

    def __hash__(self):
        return len(self.stops)


@dataclass
class Checked(Generic[T]):
    number: int

    def __post_init__(self):
        self.number += 1


class Special(Holder):
    state_classes = (Invented, User, Route, Checked)


def special(value):
    service = create(Special)
    service.value = value
    return service


def nested(wrap, levels, value=None):
    for _ in range(levels):
        value = wrap(value)
    return value


@pytest.mark.parametrize(
    ("value", "path", "word"),
    [
        ({"a": [0, Box(print)]}, "self.value['a'][1].content", "builtin_function"),
        ([BigBox()], "self.value[0]", "state_classes"),
        (Text("a"), "self.value", "Text"),
        ({Text("a"): 1}, "self.value['a']", "Text"),
        (defaultdict(lambda: 0), "self.value", "factory"),
        (datetime(2020, 1, 1, tzinfo=Zone()), "self.value", "time zone"),
        (Crate().tags, "self.value", "field of a message"),
        (Crate().labels, "self.value", "field of a message"),
        (Invented(7), "self.value", "_missing_"),
        ({Link()}, "self.value", "in a set"),
        ({(1, Key(Link()))}, "self.value[1].name", "in a set"),
        ({Route([])}, "self.value.stops", "member of a set"),
        ({(User("a"),): 1}, "self.value[(User(name='a'),)][0]", "own hash"),
        (nested(lambda each: (each,), 130), "self.value[0]", "levels deep"),
        (nested(lambda each: [each], 40, print), "<a deeply nested list>[0]", "builtin_function"),
    ],
    ids=lambda each: each if type(each) is str else "",
)
def test_an_unsavable_value_is_named_by_its_path(value, path, word):
    with pytest.raises(TypeError, match=word) as raised:
        dump(special(value))
    assert str(raised.value).startswith(path)


def test_only_a_strict_dump_refuses_an_undeclared_field():
    box = Box()
    box.typo = 1
    assert restored(box).typo == 1
    with pytest.raises(TypeError, match=r"self\.value\.typo"):
        dump(holding(box), is_strict=True)


def test_loading_runs_no_constructor():
    loaded = load(Special, dump(special(Checked[int](1)), is_strict=True))
    assert vars(loaded.value) == {"number": 2}


def test_an_enum_may_have_its_own_name():
    class Plan(enum.Enum):
        FREE = 0

        @property
        def name(self):
            return self._name_.title()

    class Service(Holder):
        state_classes = (Plan,)

    service = create(Service)
    service.value = Plan.FREE
    assert load(Service, dump(service)).value is Plan.FREE


def test_a_cached_property_is_not_saved():
    box = Box()
    before = dump(holding(box))
    assert box.size == 0
    assert dump(holding(box)) == before


def test_a_key_is_hashed_only_when_it_is_complete():
    route = Route([1, 2])
    loaded = load(Special, dump(special(nested(lambda each: [each], 32, {route: "found"})))).value
    assert nested(lambda each: each[0], 32, loaded)[route] == "found"


def test_the_context_of_decimal_changes_nothing():
    expected = dump(holding(decimal.Decimal("1.2345E+30")))
    with decimal.localcontext(capitals=0, prec=2):
        assert dump(load(Holder, expected)) == expected


def test_a_number_may_have_more_digits_than_python_converts():
    assert restored([10**5000]) == [10**5000]


@pytest.mark.slow
def test_a_dump_leaves_nothing_to_the_garbage_collector():
    shared = [1]
    service = holding([Box(shared), Box(shared), Crate(label={"text": "a"})])
    dump(service)
    gc.collect()
    gc.disable()
    try:
        dump(service)
        assert gc.collect() == 0
    finally:
        gc.enable()


def test_a_long_chain_needs_no_recursion():
    chain = restored(nested(Box, 5000, "end"))
    assert nested(lambda each: each.content, 5000, chain) == "end"


@pytest.mark.parametrize("outer_levels", [0, 32, 33])
@pytest.mark.parametrize("wrap", [lambda each: (each,), lambda each: frozenset([each]), Key])
def test_96_levels_of_immutable_values_fit_anywhere(wrap, outer_levels):
    value = nested(lambda each: {1: each}, outer_levels, nested(wrap, 96))
    assert restored(value) == value


@pytest.mark.parametrize("outer_levels", [0, 32, 128])
def test_the_deepest_request_fits_anywhere(outer_levels):
    request = inner = Crate()
    for _ in range(99):
        inner = inner.crates.add()
    value = nested(lambda each: Pair(each, 0), outer_levels, Crate.FromString(request.SerializeToString()))
    assert restored(value) == value


def test_a_deeper_message_is_refused():
    whole = inner = Crate()
    for _ in range(110):
        inner = inner.crates.add()
    with pytest.raises(TypeError, match="levels of messages"):
        dump(holding(whole))


@pytest.mark.skipif(api_implementation.Type() == "python", reason="it refuses to parse such strings")
@pytest.mark.parametrize(
    "request_bytes",
    [
        b"\n\1\xff",
        b"\x12\1a\x12\1\xff",
        b"\x1a\6\n\1\xff\x12\1a",
        b"\x1a\6\n\1a\x12\1\xff",
        b"\x20\7",
        b"\x50\1",
    ],
    ids=["string", "repeated", "key", "value", "closed enum", "extension"],
)
def test_proto2_keeps_what_cannot_be_set_by_name(request_bytes):
    compiled(
        "ancient",
        """syntax = "proto2"; package ancient; enum Kind { ONE = 1; }
        message Old { optional string a = 1; repeated string b = 2; map<string, string> c = 3; optional Kind d = 4;
                      required int32 e = 5; extensions 10 to 20; }
        service Museum { rpc Keep(Old) returns (Old); }
        extend Old { optional int32 more = 10; }""",
    )
    old = import_module("ancient_pb2").Old

    class Service(Holder):
        state_classes = (old,)

    service = create(Service)
    service.value = old.FromString(request_bytes)
    assert load(Service, dump(service)).value.SerializePartialToString() == request_bytes


def with_state(state, **more):
    return json.dumps(json.loads(dump(holding(None))) | {"state": state} | more).encode()


@pytest.mark.parametrize(
    ("node", "word"),
    [
        ({"$": "BigBox"}, "does not declare"),
        ({"$": "os.system"}, "does not declare"),
        ({"$": "defaultdict", "value": {}, "factory": "eval"}, "does not declare"),
        ({"$": "Color", "value": "BLUE"}, "lacks"),
        ({"$": "Pair", "left": 1}, "other fields"),
        ({"$ref": 0}, "unknown object"),
        ({"$what": 0}, "unknown key"),
        ({"$": "str", "value": "a"}, "damaged"),
        ({"$": "bytes", "value": "!"}, "damaged"),
        ({"$": "tuple", "value": "ab"}, "damaged"),
        ({"$": "deque", "value": [1, 2], "maxlen": 1}, "damaged"),
        ([{"$": "list", "$id": 0, "value": []}] * 2, "damaged"),
        ({"$": "set", "value": [1, 1]}, "equal"),
        ({"$": "dict", "value": [[1, 1], [1, 2]]}, "equal"),
        ({"$": "datetime", "value": "2020-01-01", "zone": "No/Where"}, "time zone"),
        ({"$": ".crate.Crate", "count": "1"}, "Crate.count"),
        ({"$": ".crate.Crate", "person": "a", "company": 1}, "oneof"),
        (float("nan"), "JSON"),
    ],
)
def test_a_damaged_dump_is_refused_and_changes_nothing(node, word):
    service = holding("kept")
    with pytest.raises(MachineFailed, match=word):
        load_state(declared(Holder), service, with_state({"value": node}), 1, None)
    assert service.value == "kept"


def test_a_dump_cannot_set_other_attributes():
    with pytest.raises(MachineFailed, match="code_version"):
        load(Holder, with_state({"code_version": 5}))


def test_a_dump_that_is_nested_too_deeply_is_refused():
    with pytest.raises(MachineFailed, match="damaged"):
        load(Holder, with_state({"value": "deep"}).replace(b'"deep"', b"[" * 100_000 + b"]" * 100_000))
