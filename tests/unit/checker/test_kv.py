"""The KV model, which checks the values, versions and revisions of each key separately."""

import random

import pytest

from paxos_rsm.checker import Operation, Verdict, check
from paxos_rsm.checker.kv import KV
from paxos_rsm.errors import HistoryError
from tests.support.raised import raised
from tests.unit.checker.brute import brute, conditions, explains, spoilt
from tests.unit.checker.objects import store_history


def kv_history(seed, count):
    """Returns a history of single keys. Some histories omit versions and revisions."""
    rng = random.Random(seed)
    history = store_history(rng, single=True, count=count, **conditions(rng))
    kept = rng.choice(
        [("value", "mod_revision"), ("value",), ("value", "create_revision", "mod_revision", "version")]
    )
    for op in history:
        for field in ("kv", "prev_kv"):
            if op.status == "ok" and op.output.get(field):
                op.output[field] = {name: op.output[field][name] for name in kept}
    return history


def other_outputs(op):
    """Returns answers that differ slightly from the given one."""
    output = op.output
    found = [{**output, "revision": max(1, output["revision"] + change)} for change in (-1, 1)]
    if op.op == "delete":
        found.append({**output, "deleted": 1 - output["deleted"]})
    for field in ("kv", "prev_kv"):
        kv = output.get(field)
        if kv is not None:
            found.append({**output, field: None})
            for name in ("create_revision", "mod_revision", "version"):
                if name in kv:
                    found += [{**output, field: {**kv, name: kv[name] + change}} for change in (-1, 1)]
            found.append({**output, field: {**kv, "value": "x"}})
    return found


def test_every_execution_is_linearizable():
    for seed in range(80):
        result = check(kv_history(seed, 1 + seed % 40), KV)
        assert result.ok, (seed, result.reason)
        assert all(explains(KV(), order) for order in result.orders.values()), seed


def test_the_verdict_on_corrupted_histories_matches_brute_force():
    legal = 0
    for seed in range(300):
        history = spoilt(random.Random(seed), kv_history(seed, 6), other_outputs)
        result = check(history, KV)
        assert result.verdict is not Verdict.UNKNOWN, seed
        assert result.ok == brute(KV(), history), seed
        legal += result.ok
    assert 30 < legal < 270, "too few legal or illegal histories"


def put(value, revision, call, return_, **more):
    """Returns a put on k that was acknowledged with this revision."""
    return Operation(1, "put", "k", value, {"revision": revision, **more}, call, return_)


def get(call, return_, kv, revision=None):
    """Returns a get of k that found ``kv``, or nothing if it is None."""
    output = {"kv": kv} if revision is None else {"kv": kv, "revision": revision}
    return Operation(2, "get", "k", None, output, call, return_)


def stored(value, mod, version, create):
    """Returns a key as an answer shows it."""
    return {"value": value, "mod_revision": mod, "version": version, "create_revision": create}


def test_inconsistent_revisions_and_versions_are_violations():
    a, b = put("a", 2, 0, 1), put("b", 4, 2, 3)
    for what, *history in (
        ("an older revision after a newer", put("a", 3, 0, 1), put("b", 2, 2, 3)),
        ("one revision twice", put("a", 2, 0, 5), put("b", 2, 1, 6)),
        ("a header from before the write", put("a", 5, 0, 1), get(2, 3, stored("a", 5, 1, 5), revision=4)),
        ("a version that skips one", a, b, get(4, 5, stored("b", 4, 3, 2))),
        ("a creation that is not the first write", a, b, get(4, 5, stored("b", 4, 2, 3))),
        ("another revision than was acknowledged", a, get(2, 3, stored("a", 3, 1, 3))),
        ("gone for nobody's doing", a, get(2, 3, None)),
        ("a previous value that was none", put("a", 2, 0, 1, prev_kv=stored("b", 1, 1, 1))),
        (
            "a delete that found nothing",
            a,
            Operation(1, "delete", "k", None, {"revision": 2, "deleted": 0}, 2, 3),
        ),
    ):
        assert check(history, KV).verdict is Verdict.VIOLATION, what


def test_other_keys_may_have_used_up_revisions():
    history = [put("a", 2, 0, 1), put("b", 90, 2, 3), get(4, 5, stored("b", 90, 2, 2), revision=200)]
    assert check(history, KV)


def test_a_read_fixes_the_revision_of_an_unknown_put():
    lost = Operation(3, "put", "k", "lost", None, 0.5, None, "unknown")
    seen = get(4, 5, stored("lost", 7, 2, 2))
    assert check([put("a", 2, 0, 1), lost, seen, put("b", 9, 6, 7)], KV)
    assert not check([put("a", 2, 0, 1), lost, seen, put("b", 6, 6, 7)], KV), "the read has shown 7"
    assert not check([put("a", 8, 0, 1), lost, get(4, 5, stored("lost", 7, 2, 2))], KV)


@pytest.mark.parametrize("extra_fields", [(), ("version",)])
def test_a_stale_read_is_found_among_hundreds_of_unknown_puts(extra_fields):
    history = []
    for number in range(400):
        call = number * 10.0
        history.append(Operation(3, "put", "k", f"lost {number}", None, call, None, "unknown"))
        history.append(put(f"v{number}", 10 + 3 * number, call + 1, call + 2))
        found = {"value": f"v{number}", **dict.fromkeys(extra_fields, number + 1)}
        history.append(Operation(2, "get", "k", None, {"kv": found}, call + 3, call + 4))
    assert check(history, KV, steps_max=200_000, clock=lambda: 0.0).ok

    # Make the last read return an old value.
    history[-1].output = {"kv": {"value": "v7", "mod_revision": 31}}
    result = check(history, KV, steps_max=200_000, clock=lambda: 0.0)
    assert result.verdict is Verdict.VIOLATION
    assert result.unplaced == (history[-1],)


def test_malformed_operations_are_refused():
    for name, given, output, words in (
        ("put", "a", None, "must be an object with revision"),
        ("put", "a", {"revision": "2"}, "must be an object with revision"),
        ("get", None, {"revision": 2}, "must be an object with kv"),
        ("get", None, {"kv": "a"}, "must be an object with kv"),
        ("get", {"revision": 3}, {"kv": None}, "use the model revisions for older ones"),
        ("delete", None, {"revision": 2}, "revision and deleted"),
        ("txn", None, {}, "is not an operation of the model kv"),
    ):
        assert words in raised(HistoryError, check, [Operation(1, name, "k", given, output, 0, 1)], KV), words


def test_describe_state_shows_value_revision_and_version():
    model = KV()
    state = model.init()
    assert model.describe_state(state) == "absent"
    state = model.step(state, put("a", 4, 0, 1))
    assert model.describe_state(state) == "'a' (revision 4, version 1)"
    state = model.step(state, Operation(1, "put", "k", "b", None, 0, None, "unknown"))
    assert model.describe_state(state) == "'b' (revision 5 or later, version 2)"
    state = model.step(state, Operation(1, "delete", "k", None, {"revision": 8, "deleted": 1}, 0, 1))
    assert model.describe_state(state) == "absent since revision 8"
