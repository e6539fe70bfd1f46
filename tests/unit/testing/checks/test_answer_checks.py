"""Histories of simulated clients, converted for the checker, and detection of impossible ones."""

import pytest

from paxos_rsm.checker import Verdict
from paxos_rsm.machines.base import Position
from paxos_rsm.paxos.types import Batch, join_frames
from paxos_rsm.slot_log.codec.frames import commands_frame, register_frame
from paxos_rsm.store.codec import encode_command, encode_result
from paxos_rsm.store.key_ranges import ALL_FROM
from paxos_rsm.store.machine.types import (
    COMPACTED,
    Compact,
    CompareTarget,
    DeleteRange,
    DeleteRangeResult,
    KeyVersion,
    KvCompare,
    KvPutResult,
    KvRangeResult,
    KvTxnResult,
    Put,
    Range,
    Txn,
)
from paxos_rsm.testing.checks.answer_checks import judge, operations
from paxos_rsm.testing.checks.executions import Executions
from paxos_rsm.testing.checks.workload import ClientCall, KvWorkload
from paxos_rsm.testing.protocol_sim.simulation import Simulation
from tests.unit.testing.protocol_sim.helpers import broken, quiet

V = KeyVersion(b"k", 2, 2, 1, b"v")
KV = {"key": b"k", "value": b"v", "create_revision": 2, "mod_revision": 2, "version": 1}


def client_call(command, result, at=(0, 1)):
    """Returns an answered call. ``at`` has the times of its call and return."""
    is_read = isinstance(command, Range) and type(result) is KvRangeResult
    expected = encode_result(result) if is_read else result
    return ClientCall(1, is_read, encode_command(command), expected, *at)


def converted(command, result):
    """Returns the checker's operation for one answered call."""
    (operation,) = operations([client_call(command, result)])
    return operation


TXN = Txn(
    (KvCompare(b"k", CompareTarget.VERSION, operand=1),), (Put(b"k", b"v"),), (Range(b"k"), Put(b"j", b"w"))
)


@pytest.mark.parametrize(
    ("command", "result", "expected"),
    [
        (Put(b"k", b"v"), KvPutResult(2), ("put", b"k", b"v", {"revision": 2})),
        (
            Put(b"k", b"v", prev_kv=True),
            KvPutResult(3, V),
            ("put", b"k", b"v", {"revision": 3, "prev_kv": KV}),
        ),
        (
            DeleteRange(b"k"),
            DeleteRangeResult(3, 1, (V,)),
            ("delete", b"k", None, {"revision": 3, "deleted": 1}),
        ),
        (
            DeleteRange(b"k", ALL_FROM),
            DeleteRangeResult(3, 2, ()),
            ("delete_range", b"k", {"range_end": ALL_FROM}, {"revision": 3, "deleted": 2}),
        ),
        (Range(b"k"), KvRangeResult(2, (V,), False, 1), ("get", b"k", None, {"revision": 2, "kv": KV})),
        (Range(b"k"), KvRangeResult(2, (), False, 0), ("get", b"k", None, {"revision": 2, "kv": None})),
        (
            Range(b"a", ALL_FROM),
            KvRangeResult(2, (V,), False, 1),
            ("range", b"a", {"range_end": ALL_FROM}, {"revision": 2, "kvs": [KV], "count": 1}),
        ),
        (
            TXN,
            KvTxnResult(3, False, (KvRangeResult(2, (V,), False, 1), KvPutResult(3))),
            (
                "txn",
                None,
                {
                    "compare": [{"key": b"k", "target": "version", "result": "=", "value": 1}],
                    "success": [{"op": "put", "key": b"k", "input": b"v"}],
                    "failure": [
                        {"op": "get", "key": b"k", "input": None},
                        {"op": "put", "key": b"j", "input": b"w"},
                    ],
                },
                {
                    "revision": 3,
                    "succeeded": False,
                    "responses": [{"revision": 2, "kv": KV}, {"revision": 3}],
                },
            ),
        ),
    ],
)
def test_a_call_is_converted_to_op_key_input_and_output(command, result, expected):
    operation = converted(command, result)
    assert (operation.op, operation.key, operation.input, operation.output) == expected
    assert operation.status == "ok"


def test_compactions_and_undecodable_commands_are_left_out():
    assert not list(operations([client_call(Compact(1), None), client_call(Compact(1), COMPACTED)]))
    assert not list(operations([ClientCall(1, False, b"\xff no command", None, 0, 1)]))


def test_a_result_that_the_store_cannot_return_is_reported():
    with broken("linearizable", "'nonsense' is not a result of the store"):
        converted(Put(b"k", b"v"), "nonsense")
    error = encode_command(Range(b"k")), encode_result(COMPACTED)
    with broken("linearizable", "a query was answered with an error"):
        list(operations([ClientCall(1, True, *error, 0, 1)]))


def test_a_possible_history_passes():
    history = [
        client_call(Put(b"k", b"v"), KvPutResult(2), (0, 10)),
        client_call(Range(b"k"), KvRangeResult(1, (), False, 0), (1, 5)),  # while the put is in flight
        client_call(Range(b"k"), KvRangeResult(2, (V,), False, 1), (11, 12)),
    ]
    assert judge(history, Executions(KvWorkload()), 100) is Verdict.LINEARIZABLE
    assert judge([], Executions(KvWorkload()), 100) is Verdict.LINEARIZABLE


@pytest.mark.parametrize(
    "history",
    [
        [  # a read misses a write that was acknowledged before it
            client_call(Put(b"k", b"v"), KvPutResult(2), (0, 10)),
            client_call(Range(b"k"), KvRangeResult(1, (), False, 0), (11, 12)),
        ],
        [  # a value that was never written
            client_call(Put(b"k", b"w"), KvPutResult(2), (0, 10)),
            client_call(Range(b"k"), KvRangeResult(2, (V,), False, 1), (11, 12)),
        ],
        [  # two writes with the same revision
            client_call(Put(b"k", b"v"), KvPutResult(2), (0, 10)),
            client_call(Put(b"k", b"v"), KvPutResult(2), (0, 10)),
        ],
    ],
)
def test_an_impossible_history_is_reported(history):
    with broken("linearizable", "linearizable: "):
        judge(history, Executions(KvWorkload()), 100)


def test_the_history_of_a_real_run_passes_and_fails_once_it_is_falsified():
    simulation = Simulation(3, events=800, changes=quiet(3, reads=0.5), history=True)
    assert simulation.run().failure is None
    history = simulation.history
    executions, now, ended = simulation.executions, simulation.env.now, simulation.ended
    assert ended
    assert judge(history, executions, now, ended) is Verdict.LINEARIZABLE

    # Lower the revision that one put returned.
    puts = [
        at for at, each in enumerate(history) if not each.is_read and isinstance(each.result, KvPutResult)
    ]
    at = puts[len(puts) // 2]
    stale = history[at]._replace(result=KvPutResult(history[at].result.revision - 1))
    with broken("linearizable", "linearizable: "):
        judge([*history[:at], stale, *history[at + 1 :]], executions, now, ended)
    with broken("linearizable", "linearizable: "):
        judge(history, executions, now, [each for each in ended if not each[0].keys])


def test_the_outcome_of_an_unanswered_call_is_taken_from_the_log():
    """The put belongs to a session that has ended. Without the log, the checker could not explain revision 2."""
    entry = Batch(
        join_frames(
            [register_frame(1, 1000), commands_frame(1 << 16, 1, 0, [encode_command(Put(b"k", b"v"))])]
        )
    )
    executions = Executions(KvWorkload())
    ((run,),) = [executions.applies(1, entry)]
    executions.executes(9, Position(1, run.position), 0, run.commands, [KvPutResult(2)])
    put = ClientCall(1, False, encode_command(Put(b"k", b"v")), None, 0, None, run.session, 1)
    lost = ClientCall(1, False, encode_command(Put(b"k", b"lost")), None, 0, None, run.session, 2)
    seen = client_call(Range(b"k"), KvRangeResult(2, (V,), False, 1), (5, 6))
    assert judge([put, lost, seen], executions, 100) is Verdict.LINEARIZABLE
    with broken("linearizable", "linearizable: "):
        judge([lost, seen], executions, 100)
