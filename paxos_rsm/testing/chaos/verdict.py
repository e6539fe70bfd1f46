"""Checks a run from its history and from the final state of the servers.

The whole history must fit into memory, with about 1 kB for each operation.
"""

import re
import time
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

from paxos_rsm.checker import Operation, Verdict, check, read_history
from paxos_rsm.checker.models import CasRegister
from paxos_rsm.checker.replayed_store import created_revision
from paxos_rsm.checker.revisions import check_revisions
from paxos_rsm.client import AsyncClient
from paxos_rsm.testing.chaos.attribution import kv_members
from paxos_rsm.testing.chaos.outcome import Check, Outcome
from paxos_rsm.testing.chaos.recorder import READS, RunRecorder

if TYPE_CHECKING:
    from paxos_rsm.testing.bank.customers import Customers

PAGE_KEYS = 1_000
READ_TIMEOUT_S = 60.0
DETAILS_MAX = 12
EPOCH_OF = re.compile(r"(?:[kc]|probe/\w+/)(\d+)")
"""Matches keys that are checked one by one. Other keys are written once, or together (workload.py)."""
ONCE = "once/"


@dataclass(slots=True)
class Final:
    """The whole store, from linearizable reads at the end of the run."""

    keys: dict[str, Mapping[str, Any]] = field(default_factory=dict)
    """Value, version and revisions of each key, in the format of a history."""
    revision: int = 1
    call_ms: float = 0.0
    return_ms: float = 0.0


@dataclass(slots=True)
class Evidence:
    history: Path
    states: Mapping[str, tuple[int, str] | None]
    """Applied slot and digest of each server. None if it did not answer."""
    final: Final | None
    """None if the store could not be read."""
    once_acknowledged: Mapping[str, int]
    """The acknowledged revision of each key with a single write."""
    problems: Sequence[str] = ()
    client_failure: BaseException | None = None
    bank: Check | None = None
    """The audit of the bank, if the run had one."""


async def read_everything(endpoints: Mapping[str, str], recorder: RunRecorder) -> Final:
    """Reads all keys page by page and records the reads. No client may write meanwhile. Raises ClientError."""
    final = Final(call_ms=recorder.now_ms())
    start: bytes = b"\0"
    async with AsyncClient(list(endpoints.values()), timeout_s=READ_TIMEOUT_S) as client:
        while True:
            call_ms = recorder.now_ms()
            page = await client.range(start, b"\0", limit=PAGE_KEYS)
            states = {kv.key.decode(): kv_members(kv) or {} for kv in page}
            final.keys |= states
            op_input = {"range_end": "\0", "limit": PAGE_KEYS}
            kvs = [{"key": key, **state} for key, state in states.items()]
            output = {"revision": page.revision, "kvs": kvs, "more": page.more, "count": page.count}
            recorder.operation(Operation(0, "range", start.decode(), op_input, output, call_ms))
            final.revision = page.revision
            if not page.more:
                break
            start = page[-1].key + b"\0"
    final.return_ms = recorder.now_ms()
    return final


async def audit(endpoints: Mapping[str, str], bank: "Customers") -> Check:
    """Checks the accounts of the bank. No client may write meanwhile. Raises ClientError."""
    name, count = "the bank's objects add up", sum(map(bool, bank.books.orders.values()))
    async with AsyncClient(list(endpoints.values()), timeout_s=READ_TIMEOUT_S) as client:
        errors = await bank.audit(client)
    features = ", ".join(sorted(bank.source.features)) or "none"
    if errors:
        return Check(name, "violation", f"{len(errors)} errors; features: {features}", _truncated(errors))
    return Check(name, "ok" if count else "unknown", f"{count:,} orders succeeded; features: {features}")


def judge(evidence: Evidence, *, timeout_s: float = 300.0) -> list[Check]:
    """Returns the result of every check. ``timeout_s`` limits each search for an order."""
    history = read_history(evidence.history)
    return [
        _check_servers(evidence),
        _check_clients(evidence),
        _same_state(evidence),
        _nothing_lost(evidence),
        _nothing_twice(history, evidence.final),
        _key_by_key(history, evidence.final, timeout_s),
        _revisions(history, evidence.final, timeout_s),
        *([] if evidence.bank is None else [evidence.bank]),
    ]


def _check_servers(evidence: Evidence) -> Check:
    name = "servers lived and recovered"
    if evidence.problems:
        summary = f"{len(evidence.problems)} problems that no fault explains"
        return Check(name, "violation", summary, _truncated(evidence.problems))
    return Check(name, "ok", "no server ended without a fault, and the cluster recovered after each fault")


def _check_clients(evidence: Evidence) -> Check:
    name = "clients met no bug"
    failure = evidence.client_failure
    if failure is None:
        return Check(name, "ok", "every call returned or raised a documented error")
    return Check(name, "violation", f"a call raised {type(failure).__name__}: {failure}")


def _same_state(evidence: Evidence) -> Check:
    """Checks that all servers answered at the end, with the same applied slot and digest."""
    name = "same state everywhere"
    silent = [server for server, state in evidence.states.items() if state is None]
    if silent:
        return Check(name, "violation", f"{', '.join(silent)} did not answer after the end of all faults")
    states = {server: state for server, state in evidence.states.items() if state is not None}
    if len(set(states.values())) == 1:
        slot, digest = next(iter(states.values()))
        return Check(name, "ok", f"{len(states)} servers at slot {slot}, digest {digest[:16]}")
    details = tuple(f"{server}: slot {slot}, digest {digest}" for server, (slot, digest) in states.items())
    if len({slot for slot, _ in states.values()}) < len(set(states.values())):
        return Check(name, "violation", "the servers have diverged: same slot, different states", details)
    return Check(name, "violation", "the servers did not reach the same slot in time", details)


def _nothing_lost(evidence: Evidence) -> Check:
    """Checks that each acknowledged write to a write-once key is in the final store, with its revision."""
    name = "no acknowledged write lost"
    if evidence.final is None:
        return Check(name, "unknown", "the store could not be read at the end")
    keys = evidence.final.keys
    count = len(evidence.once_acknowledged)
    lost = [
        f"{key}, acknowledged at revision {revision}, "
        + ("is missing" if key not in keys else f"has revision {keys[key]['create_revision']}")
        for key, revision in evidence.once_acknowledged.items()
        if key not in keys or keys[key]["create_revision"] != revision
    ]
    if lost:
        summary = f"{len(lost)} of {count} acknowledged writes are missing or changed"
        return Check(name, "violation", summary, _truncated(lost))
    if not count:
        return Check(name, "unknown", "no write to a write-once key was acknowledged, so nothing was checked")
    return Check(name, "ok", f"all {count:,} acknowledged writes to write-once keys are still there")


def _nothing_twice(history: Sequence[Operation], final: Final | None) -> Check:
    """Checks that no write ran twice or despite a refusal, by the versions of keys and the count of revisions."""
    name = "nothing executed twice"
    if final is None:
        return Check(name, "unknown", "the store could not be read at the end")
    keys, revision = final.keys, final.revision
    wrong = [
        f"{key} was written once but has version {state['version']}"
        for key, state in keys.items()
        if key.startswith(ONCE) and state["version"] != 1
    ]
    writes = unknown_writes = 0
    acknowledged: set[int] = set()
    for op in history:
        if op.status == "fail" and op.op == "put" and op.key.startswith(ONCE) and op.key in keys:
            wrong.append(f"the write to {op.key} was refused, but the key exists")
        elif op.status == "unknown":
            unknown_writes += op.op not in READS
        elif op.status == "ok" and created_revision(op.op, op.input, op.output):
            writes += 1
            if op.op == "put":
                if (written := op.output["revision"]) in acknowledged:
                    wrong.append(
                        f"revision {written} was acknowledged twice, the second time for a put of {op.key}"
                    )
                acknowledged.add(written)
    unexplained = revision - 1 - writes  # an empty store is at revision 1
    if unexplained < 0:
        wrong.append(f"the store is at revision {revision}, but {writes} writes were acknowledged")
    if unexplained > unknown_writes:
        wrong.append(
            f"the store has {unexplained} revisions without an acknowledged write, but only {unknown_writes} writes "
            "have an unknown outcome"
        )
    if wrong:
        return Check(name, "violation", f"{len(wrong)} errors", _truncated(wrong))
    once = sum(1 for key in keys if key.startswith(ONCE))
    return Check(
        name,
        "ok",
        f"{once:,} write-once keys have version 1; of {revision - 1:,} revisions, {writes:,} were "
        f"acknowledged and {unexplained:,} belong to {unknown_writes:,} writes with an unknown outcome",
    )


def _key_by_key(history: Sequence[Operation], final: Final | None, timeout_s: float) -> Check:
    """Checks that each key is a linearizable register. An epoch is a period in which clients use the same keys."""
    name = "linearizable, key by key"
    epochs: defaultdict[int, list[Operation]] = defaultdict(list)
    for op in history:
        epoch = EPOCH_OF.match(op.key)
        reads_old_revision = op.op == "get" and op.input is not None
        if epoch is not None and op.op != "range" and not reads_old_revision:  # the replay checks those
            epochs[int(epoch[1])].append(as_register(op))
    deadline = time.monotonic() + timeout_s
    operations = keys = 0
    undecided = []
    for number, epoch_ops in sorted(epochs.items()):
        if final is not None:
            epoch_ops.extend(as_register(op) for op in last_reads({op.key for op in epoch_ops}, final))
        result = check(epoch_ops, CasRegister, timeout_s=max(1.0, deadline - time.monotonic()))
        if result.verdict is Verdict.VIOLATION:
            return Check(name, "violation", result.reason)
        if result.verdict is Verdict.UNKNOWN:
            undecided.append(f"epoch {number}: {result.reason}")
        operations += result.operations
        keys += result.partitions
    if undecided:
        return Check(name, "unknown", "some epochs could not be decided", _truncated(undecided))
    if not operations:
        return Check(name, "unknown", "the history is empty, so nothing was checked")
    return Check(name, "ok", f"{operations:,} operations on {keys:,} keys")


def _revisions(history: Sequence[Operation], final: Final | None, timeout_s: float) -> Check:
    """Replays all operations, including transactions and ranges, in the order of the store's revisions."""
    name = "linearizable, revision by revision"
    if final is None:
        return Check(name, "unknown", "the store could not be read at the end")
    if not history:
        return Check(name, "unknown", "the history is empty, so nothing was checked")
    result = check_revisions(history, timeout_s=timeout_s)
    if result.verdict is Verdict.LINEARIZABLE:
        counted = Counter(op.op for op in history if op.status == "ok")
        what = f"{counted['txn']:,} transactions, {counted['range']:,} ranges and all other operations"
        return Check(name, "ok", f"replayed {what}")
    outcome: Outcome = "violation" if result.verdict is Verdict.VIOLATION else "unknown"
    return Check(name, outcome, result.reason)


def as_register(op: Operation) -> Operation:
    """Converts an operation on a key for the model of a compare-and-swap register. None is a missing key."""
    name, op_input, output = op.op, op.input, op.output
    match name:
        case "put":
            name, output = "write", None
        case "delete":
            name, op_input, output = "write", None, None
        case "get":
            kv = output["kv"] if op.status == "ok" else None
            name, output = "read", None if kv is None else kv["value"]
        case "txn":
            expected = op.input["compare"][0]
            old = expected["value"] if expected["target"] == "value" else None
            name, op_input = "cas", (old, op.input["success"][0]["input"])
            output = output["succeeded"] if op.status == "ok" else None
    return Operation(op.process, name, op.key, op_input, output, op.call, op.return_, op.status)


def last_reads(keys: set[str], final: Final) -> Iterator[Operation]:
    for key in sorted(keys):
        output = {"revision": final.revision, "kv": final.keys.get(key)}
        yield Operation("last", "get", key, None, output, final.call_ms, final.return_ms)


def _truncated(lines: Sequence[str]) -> tuple[str, ...]:
    more = len(lines) - DETAILS_MAX
    return (*lines[:DETAILS_MAX], *([f"and {more} more"] if more > 0 else []))
