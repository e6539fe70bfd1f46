"""CPython's own tests of its collections, run against those of the state. Some builds of Python lack them."""

import unittest
from collections import deque

import pytest

from paxos_rsm.objects.state.containers import ANYTHING
from paxos_rsm.objects.state.journal import Journal
from paxos_rsm.objects.state.lookalikes import LikeDeque, LikeDict, LikeList, LikeSet


class Constructed:
    """Gives a collection the constructor of Python's."""

    def __new__(cls, *_arguments, **_named):
        return object.__new__(cls)


class AnyList(Constructed, LikeList):
    def __init__(self, *items):
        LikeList.__init__(self, Journal(), ANYTHING)
        self.content = list(*items)


class AnyDeque(Constructed, LikeDeque):
    def __init__(self, *items, **named):
        LikeDeque.__init__(self, Journal(), ANYTHING)
        self.content = deque(*items, **named)


class AnyDict(Constructed, LikeDict):
    def __init__(self, /, *items, **named):
        LikeDict.__init__(self, Journal(), ANYTHING, ANYTHING)
        self.content = dict(*items, **named)


class AnySet(Constructed, LikeSet):
    def __init__(self, elements=(), /):
        LikeSet.__init__(self, Journal(), ANYTHING)
        self.update(elements)


DIFFERENCES = {
    "cannot contain itself": "repr cyclical_repr maxlen pickle_recursive",
    "accepts more than Python": "add and or sub xor sort remove",
    "is another class": "fromkeys pickling iterator_pickle iterator_pickling reversed_new sizeof "
    "do_not_rehash_dict_keys free_after_iterating gc_doesnt_blowup",
}
"""The tests that need what the table in docs/reference/objects.md rules out."""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("module", "suite", "members"),
    [
        ("list_tests", "CommonTest", {"type2test": AnyList}),
        ("mapping_tests", "TestHashMappingProtocol", {"type2test": AnyDict}),
        ("test_set", "TestSet", {"thetype": AnySet, "basetype": LikeSet}),
        *(("test_set", suite, {}) for suite in ("TestBinaryOps", "TestUpdateOps", "TestMutate")),
        ("test_deque", "TestBasic", {}),
        ("test_deque", "TestSequence", {"type2test": AnyDeque}),
    ],
)
def test_cpythons_tests_pass_except_for_the_documented_differences(module, suite, members, monkeypatch):
    tests = pytest.importorskip(f"test.{module}")
    if module == "test_deque":
        monkeypatch.setattr(tests, "deque", AnyDeque)
        monkeypatch.setattr(tests, "BIG", 1_000)
    elif not members:
        monkeypatch.setattr(tests, "set", AnySet, raising=False)
    case = type(suite, (getattr(tests, suite),), members)
    different = " ".join(DIFFERENCES.values()).split()
    names = [name for name in unittest.TestLoader().getTestCaseNames(case) if name[5:] not in different]
    result = unittest.TestSuite(map(case, names)).run(unittest.TestResult())
    assert not [
        (test.id().rpartition(".")[2], trace.splitlines()[-4:])
        for test, trace in result.failures + result.errors
    ]
    assert result.testsRun >= 5
