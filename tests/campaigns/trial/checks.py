"""The checks that a trial adds to those of ``paxos-rsm chaos``. None of them compares times."""

from dataclasses import dataclass, field
from enum import StrEnum
from itertools import groupby, islice, pairwise
from operator import attrgetter
from typing import NamedTuple

from paxos_rsm.checker import Operation
from paxos_rsm.checker.replayed_store import created_revision
from paxos_rsm.testing.chaos.outcome import Check
from paxos_rsm.testing.chaos.verdict import DETAILS_MAX

UNRECORDED = "trial/"
"""Prefix of the keys whose writes are not in the history, such as those of locks."""
PLACEHOLDER = ""
"""The key that represents them in the history. No range includes it."""


class Exercise(StrEnum):
    """What must happen in every trial, and at each step of an upgrade."""

    ORDERS = "bank orders booked"
    HOLDS = "locks acquired"
    CONTENDED = "fenced writes while others waited"
    STALE = "stale tokens refused"
    DEAD = "dead contenders queued"
    EVENTS = "watch events"
    DENIED = "forbidden calls denied"
    HALVED = "halvings that kept some history"
    FULL = "times the store was full"


class FencedWrite(NamedTuple):
    """A write that the store accepted because the key of the writer's hold still existed."""

    revision: int
    holder: str
    token: int
    queue: list[int]
    """The tokens of all contenders at that revision."""


class SeenChange(NamedTuple):
    revision: int
    key: str
    value: str | None
    """None for a deletion."""


@dataclass
class WatchRecord:
    """What one watch of all keys has delivered."""

    watcher: str
    start: int
    changes: list[SeenChange] = field(default_factory=list)
    compacted: int | None = None
    """The oldest available revision, if the watch ended with Compacted."""

    @property
    def reached(self):
        return self.changes[-1].revision if self.changes else self.start - 1

    def by_revision(self):
        return ((at, list(group)) for at, group in groupby(self.changes, attrgetter("revision")))


def check_of(name, errors, summary):
    details = tuple(islice(errors, DETAILS_MAX))
    return Check(name, "violation" if details else "ok", summary, details)


def lock_errors(writes, beliefs):
    """Each of the ``beliefs`` lists the tokens whose holds reported ``held`` when a contender was admitted."""
    for tokens in beliefs:
        if len(tokens) > 1:
            yield f"the tokens {tokens} were held at once"
    for write in writes:
        if write.token != min(write.queue, default=None):
            yield f"{write} was not first in the queue"
    for earlier, later in pairwise(sorted(writes)):
        if later.token < earlier.token or (later.token == earlier.token and later.holder != earlier.holder):
            yield f"the token did not increase from {earlier} to {later}"


def watch_errors(watches, history, last_revision):
    """Every revision changes a key, so a watch of all keys must deliver consecutive revisions."""
    expected = dict(_acknowledged_changes(history))
    for watch in watches:
        name, previous = f"the watch of {watch.watcher} from {watch.start}", watch.start - 1
        for revision, changes in watch.by_revision():
            if revision != previous + 1:
                yield f"{name} delivered revision {revision} after {previous}"
            elif len({each.key for each in changes}) < len(changes):
                yield f"{name} delivered a duplicate in {changes}"
            elif changes != expected.setdefault(revision, changes):
                yield f"{name} delivered {changes} instead of {expected[revision]}"
            previous = revision
        if watch.compacted is None and previous != last_revision:
            yield f"{name} ended at revision {previous} of {last_revision}"
        if watch.compacted is not None and watch.compacted <= previous + 1:
            yield f"{name} raised Compacted although revision {previous + 1} was available"


def _acknowledged_changes(history):
    for op in history:
        if op.status == "ok" and created_revision(op.op, op.input, op.output):
            revision, requests = op.output["revision"], [{"key": op.key, "input": op.input}]
            if op.op == "txn":
                requests = op.input["success" if op.output["succeeded"] else "failure"]
            yield revision, [SeenChange(revision, each["key"], each.get("input")) for each in requests]


def explain_gaps(gaps, watches):
    """Yields operations that let the replay pass the revisions without an acknowledged write.

    The store has discarded these revisions, so the watches must say what they changed. A change to a recorded key
    becomes a read, which a write of unknown outcome must still explain. If all watches lost a revision to a
    compaction, the replay may or may not attribute it to an unrecorded key.
    """
    seen = {revision: changes for watch in watches for revision, changes in watch.by_revision()}
    for gap in gaps:
        process, at = f"gap {gap}", {"revision": gap}
        if gap not in seen:
            yield Operation(process, "put", PLACEHOLDER, "", call=0, status="unknown")
        elif all(each.key.startswith(UNRECORDED) for each in seen[gap]):
            yield Operation(process, "put", PLACEHOLDER, "", at, call=0)
        else:
            for _, key, value in seen[gap]:
                kv = None if value is None else {"value": value, "mod_revision": gap}
                yield Operation(process, "get", key, at, at | {"kv": kv}, call=0)


def access_errors(allowed, errors):
    """``allowed`` lists the forbidden calls that succeeded. ``errors`` counts the exceptions of permitted calls."""
    yield from (f"a server allowed {call}" for call in allowed)
    for name in ("PermissionDenied", "Unauthenticated"):
        if errors.get(name):
            yield f"{errors[name]} permitted calls raised {name}"


def log_errors(logs):
    signs = ("different digest", "quarantin", "' at http://")
    for server, log in logs.items():
        yield from (f"{server}: {line}" for line in log.splitlines() if any(sign in line for sign in signs))


def check_counts(counts):
    """Fails if an Exercise, or anything else in ``counts``, never happened."""
    counts = dict.fromkeys(Exercise, 0) | dict(counts)
    absent = ", ".join(name for name, count in counts.items() if not count)
    lines = tuple(f"{count:>9,} {name}" for name, count in counts.items())
    outcome, summary = ("unknown", f"no {absent}") if absent else ("ok", "no count is 0")
    return Check("every part was exercised", outcome, summary, lines)
