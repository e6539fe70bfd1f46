"""The state keeps only the items of a collection, so it refuses a class that changes how they are read or written."""

from collections import ChainMap, OrderedDict, UserDict, defaultdict, deque
from collections.abc import Mapping
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Any, TypedDict

import pytest
from google.protobuf.descriptor_pb2 import FileDescriptorProto

from paxos_rsm.errors import CommandFailed
from paxos_rsm.objects import Replicated, command
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from paxos_rsm.server.bootstrap.machine_loading import load_store
from tests.unit.objects.rounds import begun, call


class Lower(dict):
    def __setitem__(self, key, value):
        super().__setitem__(key.lower(), value)


class Headers(Lower): ...


class Zeros(UserDict):
    def __missing__(self, key):
        return 0


class Folded(Mapping):
    def __getitem__(self, key):
        return {"a": 1}[key.lower()]

    def __iter__(self):
        return iter("a")

    def __len__(self):
        return 1


class Sorted(list):
    def append(self, value):
        self[:] = sorted([*self, value])


class Stripped(set):
    def add(self, value):
        super().add(value.strip())


class Ring(deque):
    def appendleft(self, value):
        self.append(value)


class Summed(dict):
    def total(self):
        return sum(self.values())


@dataclass
class Page:
    headers: dict[str, int] = field(default_factory=dict)
    sizes: list[int] = field(default_factory=list)
    groups: dict[str, dict[str, int]] = field(default_factory=dict)


class Fields(TypedDict):
    a: int


class Site(Replicated):
    counts: dict[str, int]
    groups: dict[str, dict[str, int]]
    sizes: list[int]
    tags: set[str]
    ring: deque[int]
    pages: list[Page]
    fields: list[Fields]
    maybe: dict[str, int] | None = None
    anything: Any = None

    @command
    def change(self, name: str) -> None:
        (REFUSED | ACCEPTED)[name](self)

    @command
    def echo(self) -> Any:
        return Lower(price=Decimal(1))


REFUSED = {
    "attribute": lambda site: setattr(site, "counts", Lower()),
    "inherited": lambda site: setattr(site, "counts", Headers()),
    "mapping": lambda site: setattr(site, "counts", Zeros()),
    "list": lambda site: setattr(site, "sizes", Sorted()),
    "set": lambda site: setattr(site, "tags", Stripped()),
    "deque": lambda site: setattr(site, "ring", Ring()),
    "nested": lambda site: site.groups.setdefault("a", Lower()),
    "factory": lambda site: setattr(site, "groups", defaultdict(Lower)),
    "function as factory": lambda site: setattr(site, "groups", defaultdict(lambda: Lower(a=1))),
    "factory in a record": lambda site: site.pages.append(Page(groups=defaultdict(Lower))),
    "read-only mapping": lambda site: setattr(site, "counts", Folded()),
    "typed dict": lambda site: site.fields.append(Lower(a=1)),
    "dict in a record": lambda site: site.pages.append(Page(headers=Lower())),
    "list in a record": lambda site: site.pages.append(Page(sizes=Sorted())),
    "union": lambda site: setattr(site, "maybe", Lower()),
    "untyped": lambda site: setattr(site, "anything", [Lower()]),
}
ACCEPTED = {
    "additional method": lambda site: setattr(site, "counts", Summed(a=1)),
    "ordered": lambda site: setattr(site, "counts", OrderedDict(a=1)),
    "chained": lambda site: setattr(site, "counts", ChainMap({"a": 1})),
    "plain copy": lambda site: setattr(site, "counts", dict(Lower(a=1))),
    "items only": lambda site: site.counts.update(Lower(a=1)),
}


@pytest.mark.parametrize("name", REFUSED)
def test_a_command_cannot_store_a_collection_with_its_own_behaviour(name):
    with pytest.raises(TypeError, match="no longer apply"):
        Site().change(name)
    [machine] = begun(ObjectMachine(Site()))
    with pytest.raises(CommandFailed, match="no longer apply"):
        call(machine, "change", name)


@pytest.mark.parametrize("name", ACCEPTED)
def test_other_collections_are_stored(name):
    [machine] = begun(ObjectMachine(Site()))
    call(machine, "change", name)
    assert machine.object.counts == {"a": 1}


def test_a_repeated_field_is_stored_as_a_list(caplog):
    site = Site()
    site.sizes = FileDescriptorProto(public_dependency=[2, 1]).public_dependency
    assert (site.sizes, caplog.messages) == ([2, 1], [])


def test_a_result_is_sent_with_the_types_of_its_items():
    [machine] = begun(ObjectMachine(Site()))
    assert call(machine, "echo") == {"price": Decimal(1)}


class InBody(Replicated):
    counts: dict[str, int] = Lower()


class InConstructor(Replicated):
    def __init__(self):
        self.sizes: list[int] = Sorted()


class InRecord(Replicated):
    page: Page = Page(headers=Lower())


@pytest.mark.parametrize("cls", [InBody, InConstructor, InRecord])
def test_a_server_objects_to_such_an_initial_value(cls):
    [objection] = load_store({"site": cls}).objects["site"].objections
    assert "no longer apply" in objection


def test_a_record_that_the_constructor_replaces_does_not_count():
    class Replacing(InRecord):
        def __init__(self):
            self.page = Page()

    assert not load_store({"site": Replacing}).objects["site"].objections
