"""ServiceTester finds the uses of a set that stay unsorted, and passes the others."""

import json
from dataclasses import dataclass
from itertools import chain

import pydantic
import pytest

from paxos_rsm.grpcio import ServiceMachine
from paxos_rsm.testing import ServiceTester
from tests.support.till import Entry, stubs

LABELS = " ".join(f"label{number}" for number in range(40))


class Worker(pydantic.BaseModel):
    labels: set[str]


class Listing(pydantic.BaseModel):
    labels: list[str]


@dataclass
class Record:
    labels: set[str]


def by_kind(names):
    return {"labels": set(names)}


def count_in_a_loop(labels):
    return sum(json.dumps(sorted(labels)).count(each) for each in chain.from_iterable([labels]))


UNSORTED = {
    "model_dump_json": lambda names: Worker(labels=names).model_dump_json(),
    "a list field": lambda names: Listing(labels=set(names)).labels,
    "json": lambda names: json.dumps({"labels": set(names)}, default=list),
    "the text of a record": lambda names: f"{Record(set(names))}",
    "the text of a dict": lambda names: str(by_kind(names)),
    "map": lambda names: list(map(list, list(by_kind(names).values()))),
}
SORTED = {
    "a list": lambda names: list(set(names)),
    "sorted for a library": lambda names: Listing(labels=sorted(Worker(labels=names).labels)).labels,
    "a sum": lambda names: count_in_a_loop(set(names)),
}


class Farm(ServiceMachine, stubs.TillServicer):
    unsaved_attributes = ("use",)
    workers: list[Worker] = []  # noqa: RUF012

    def __init__(self, use):
        self.use = use

    def Add(self, request, context):
        self.workers.append(Worker(labels=request.note.split()))
        return self.Get(request, context)

    def Get(self, request, context):
        if request.cents:
            return Entry(note=self.workers[-1].model_dump_json())
        return Entry(note=str(self.use(request.note.split())))


def farm(use):
    return stubs.TillStub(ServiceTester(lambda: Farm(use)).channel())


@pytest.mark.parametrize("method", ["Add", "Get"])
@pytest.mark.parametrize("use", UNSORTED)
def test_an_unsorted_use_of_a_new_set_is_found_in_a_response(use, method):
    with pytest.raises(AssertionError, match="depends on the order of a set"):
        getattr(farm(UNSORTED[use]), method)(Entry(note=LABELS))


def test_a_set_that_the_command_has_stored_is_found():
    with pytest.raises(AssertionError, match="depends on the order of a set"):
        farm(len).Add(Entry(note=LABELS, cents=1))


def test_a_set_of_an_earlier_command_is_found_in_a_query():
    stub = farm(len)
    stub.Add(Entry(note=LABELS))
    with pytest.raises(AssertionError, match="order of a set"):
        stub.Get(Entry(cents=1))


@pytest.mark.parametrize("use", SORTED)
def test_a_use_that_hides_the_order_passes(use):
    stub = farm(SORTED[use])
    assert stub.Add(Entry(note=LABELS)) == stub.Get(Entry(note=LABELS))
