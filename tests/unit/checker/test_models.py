"""Compares the checker with the brute-force one for each model, and tests invalid operations."""

import random

import pytest

from paxos_rsm.checker import Operation, check
from paxos_rsm.checker.model import ILLEGAL
from paxos_rsm.checker.models import MODELS, CasRegister, Counter, Lock, Register
from paxos_rsm.errors import HistoryError
from tests.support.raised import raised
from tests.unit.checker.brute import brute, conditions, execution, explains, spoilt
from tests.unit.checker.objects import OBJECTS


def outputs(op):
    """Returns possible answers to an operation of any object."""
    answers = {
        "read": [None, 0, 1, 2],
        "write": [None],
        "cas": [True, False],
        "get": [-1, 0, 1, 2, 3],
        "add": [None, 0, 1, 2, 3],
        "acquire": [False, 11, 12, 13, True],
        "release": [True, False],
    }
    return answers[op.op]


def legal_history(atomic, seed, count):
    """Returns a random linearizable history of ``count`` operations on one or two keys."""
    rng = random.Random(seed)
    keys = rng.randrange(1, 3)
    return execution(
        rng, atomic.invent, atomic.answer, lambda: atomic.start, count=count, keys=keys, **conditions(rng)
    )


@pytest.mark.parametrize("name", OBJECTS)
def test_every_execution_of_an_atomic_object_is_linearizable(name):
    atomic = OBJECTS[name]
    for seed in range(60):
        history = legal_history(atomic, seed, seed)
        result = check(history, atomic.model)
        assert result.ok, (seed, result.reason)
        for key, order in result.orders.items():
            assert explains(atomic.model(), order), seed
            known = {id(op) for op in history if op.key == key and op.status == "ok"}
            placed = [id(op) for op in order]
            assert known <= set(placed), seed
            assert len(set(placed)) == len(placed), seed
            assert all(op.status != "fail" for op in order), seed


@pytest.mark.parametrize("name", OBJECTS)
def test_the_verdict_on_corrupted_histories_matches_brute_force(name):
    atomic, legal = OBJECTS[name], 0
    for seed in range(200):
        history = spoilt(random.Random(seed), legal_history(atomic, seed, 1 + seed % 6), outputs)
        result = check(history, atomic.model)
        assert result.verdict.value == ("linearizable" if brute(atomic.model(), history) else "violation"), (
            seed
        )
        for order in result.orders.values():
            assert explains(atomic.model(), order), seed
        if result.unplaced:
            assert explains(atomic.model(), result.prefix), seed
            assert not explains(atomic.model(), [*result.prefix, *result.unplaced]), seed
        legal += result.ok
    assert 20 < legal < 180, "too few legal or illegal histories"


def test_each_model_is_registered_under_its_name():
    assert {name: model.name for name, model in MODELS.items()} == {name: name for name in MODELS}


def test_unknown_or_mistyped_operations_are_refused():
    for model, op, words in (
        (Register, Operation(1, "get", "k", None, None, 0, 1), "model register: it has read, write"),
        (CasRegister, Operation(1, "cas", "k", "a", True, 0, 1), "it must be a pair"),
        (CasRegister, Operation(1, "cas", "k", ("a", "b"), None, 0, 1), "it must be true if"),
        (Counter, Operation(1, "add", "k", "1", None, 0, 1), "its input is '1': it must be an integer"),
        (Counter, Operation(1, "get", "k", None, True, 0, 1), "its output is True"),
        (Lock, Operation(1, "acquire", "k", None, None, 0, 1), "it must be the fencing token"),
    ):
        assert words in raised(HistoryError, check, [op], model), op


def test_values_need_not_be_hashable():
    history = [
        Operation(1, "write", "k", {"a": [1, 2]}, None, 0, 1),
        Operation(1, "cas", "k", [{"a": (1, 2)}, [3]], True, 2, 3),
        Operation(1, "read", "k", None, [3], 4, 5),
        Operation(2, "write", "k", [4], None, 0, None, "unknown"),
    ]
    assert check(history, CasRegister)
    history[2].output = [4, 5]
    assert not check(history, CasRegister)


def test_a_register_may_begin_with_a_value():
    read = Operation(1, "read", "k", None, 7, 0, 1)
    assert check([read], Register(7))
    assert not check([read], Register)
    assert check([Operation(1, "get", "k", None, 7, 0, 1)], Counter(7))


def test_an_unknown_write_can_explain_a_failed_swap():
    history = [
        Operation(1, "write", "k", "a", None, 0, 1),
        Operation(2, "write", "k", "never seen", None, 0, None, "unknown"),
        Operation(1, "cas", "k", ("a", "b"), False, 2, 3),
    ]
    assert check(history, CasRegister)
    assert not check([history[0], history[2]], CasRegister)


@pytest.mark.parametrize(
    ("model", "first", "refused", "write"),
    [
        (CasRegister(0), ("cas", (0, 1), True), ("cas", (0, 2), False), ("write", 3, None)),
        (Lock(), ("acquire", 1, True), ("acquire", 2, False), ("release", 1, True)),
    ],
)
def test_refused_operations_count_as_reads_and_keep_the_search_short(model, first, refused, write):
    """Thirty concurrent operations and a violation at the end. Trying all their orders would take too long."""
    history = [Operation(0, *first[:1], "k", *first[1:], 0, 100)]
    history += [Operation(n, *refused[:1], "k", *refused[1:], n, 100 + n) for n in range(1, 30)]
    history += [Operation(50, *write[:1], "k", *write[1:], 50, 200)]
    history += [Operation(60, *refused[:1], "k", *refused[1:], 300, 301)]
    result = check(history, model, timeout_s=20)
    assert result.steps < 2_000


def test_a_second_acquire_needs_an_expiry_or_a_release_in_between():
    taken = [Operation(1, "acquire", "k", None, True, 0, 1), Operation(2, "acquire", "k", None, True, 2, 3)]
    assert not check(taken, Lock)
    assert check([*taken, Operation(1, "expire", "k", None, None, 1.5, None, "unknown")], Lock)
    assert check([*taken, Operation(9, "release", "k", 1, True, 1.5, 2.5)], Lock)
    assert Lock().describe_state((1, 7)) == "held by 1, last token 7"
    assert Lock().describe_state((None, None)) == "free"


def test_an_unknown_acquire_has_used_up_a_token():
    history = [
        Operation(1, "acquire", "k", None, 5, 0, 1),
        Operation(1, "release", "k", None, True, 2, 3),
        Operation(2, "acquire", "k", None, None, 4, None, "unknown"),
        Operation(2, "release", "k", None, True, 6, 7),
        Operation(3, "acquire", "k", None, 6, 8, 9),
    ]
    assert not check(history, Lock), "only the unknown acquire can have got token 6"
    history[-1].output = 7
    assert check(history, Lock)
    assert Lock().step((None, 6), history[-1]) == (3, 7)
    assert Lock().step((None, 7), history[-1]) is ILLEGAL
