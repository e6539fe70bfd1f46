"""Paged reads at past revisions equal the model's, while the store changes between their pages."""

import os
from random import Random

import pytest

from paxos_rsm.store.codec import KvCodec
from paxos_rsm.store.key_ranges import ALL_FROM
from paxos_rsm.store.machine import past_counts, store, txn, view
from paxos_rsm.store.machine.large_range import LargeRange, LargeTxn
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.store.machine.types import (
    Compact,
    DeleteRange,
    KvRangeResult,
    KvTxnResult,
    Put,
    Range,
    SortOrder,
    SortTarget,
    Txn,
)
from paxos_rsm.testing.checks.kv_reference import KvReference
from tests.support.forms import short_or_long

SEEDS = int(os.environ.get("MODEL_EXAMPLES", short_or_long(100, 600))) // 5
FIRST_SEED = int(os.environ.get("MODEL_FIRST_SEED", 0))
KEYS = [b"\0", b"\xff", *(b"%02d" % number + tail for number in range(20) for tail in (b"", b"\0"))]

pytestmark = [pytest.mark.slow, pytest.mark.timeout(0)]


class ScansBesideModel:
    def __init__(self, seed):
        self.random = Random(seed)
        self.machine, self.model = KeyValueMachine(KvCodec()), KvReference()

    def execute(self, command):
        assert self.machine.execute(command) == self.model.execute(command), command

    def put(self):
        return Put(self.random.choice(KEYS), b"%d" % self.random.randrange(5))

    def bounds(self):
        low, high = sorted(self.random.sample(KEYS, 2))
        usual = [(low, high), (low, ALL_FROM), (b"\0", ALL_FROM)]
        return self.random.choice([*usual, *usual, (low, b""), (high, low)])

    def revision(self):
        return self.random.randint(max(1, self.model.compacted), self.model.revision)

    def change(self):
        match self.random.choices(["put", "delete", "clear", "tidy", "compact"], [80, 10, 3, 6, 1])[0]:
            case "put":
                self.execute(self.put())
            case "delete":
                self.execute(DeleteRange(self.random.choice(KEYS)))
            case "clear":
                self.execute(DeleteRange(*self.bounds()))
            case "tidy":
                self.machine.tidy(self.random.choice([1, 5, 100]))
            case "compact":
                self.execute(Compact(self.revision()))

    def first_page(self):
        choice = self.random.choice
        rare = [
            {"count_only": True},
            {"keys_only": True},
            {"sort_target": choice(list(SortTarget))},
            {"min_mod_revision": self.revision()},
            {"max_create_revision": self.revision()},
        ]
        options = choice([{}, choice(rare)]) | {"sort_order": choice(list(SortOrder))}
        return Range(*self.bounds(), choice([0, 1, 2, 3, 8]), self.revision(), **options)

    def finished(self, result):
        """Reads the rest of a large result, with a change after each batch."""
        if isinstance(result, LargeTxn):
            return KvTxnResult(result.revision, result.succeeded, tuple(map(self.finished, result.responses)))
        if not isinstance(result, LargeRange):
            return result
        kvs = []
        for batch in result:
            kvs += batch
            self.change()
        return KvRangeResult(result.revision, tuple(kvs), result.more, result.count)

    def read(self, page):
        """Compares a page, alone or in a transaction. Returns the request for the next page."""
        answer, way = self.model.execute(page), self.random.random()
        if way < 0.1:
            latest = page._replace(revision=self.random.choice([0, self.model.revision]))
            self.execute(
                Txn((), (latest, self.put(), page, latest, DeleteRange(*self.bounds()), page, latest), ())
            )
        elif way < 0.9:  # otherwise another server answers this page
            query = page if way < 0.5 else Txn((), (page, page), ())
            expected = self.model.execute(query)
            assert self.finished(self.machine.begin_read(query)) == expected, query
        if not isinstance(answer, KvRangeResult) or not answer.more:
            return self.first_page()
        last = answer.kvs[-1].key
        if page.sort_order == SortOrder.DESCEND:
            return page._replace(range_end=last)
        return page._replace(key=last + self.random.choice([b"\0", b""]))

    def run(self):
        for key in KEYS:
            self.execute(Put(key))
        pages = [self.first_page()] * 3
        for _ in range(200):
            for _ in range(3):
                self.change()
            if self.random.random() < 0.02:
                self.machine.restore(list(self.machine.snapshot()))
            pages.append(self.read(pages.pop(self.random.randrange(len(pages)))))


def test_pages_at_past_revisions_equal_those_of_the_model(monkeypatch):
    """The thresholds are low, so that a few keys make a large deletion or a large range."""
    monkeypatch.setattr(store.MultiVersionStore, "deleted_at_once_max", 3)
    monkeypatch.setattr(store, "TIDY_RECORDS", 2)
    monkeypatch.setattr(txn, "LARGE_KEYS", 2)
    monkeypatch.setattr(view, "BATCH_RECORDS", 4)
    for seed in range(FIRST_SEED, FIRST_SEED + SEEDS):
        monkeypatch.setattr(past_counts, "CHANGES_PER_LOOKUP", (0, 2, 10, 1000)[seed % 4])
        try:
            ScansBesideModel(seed).run()
        except Exception as error:
            error.add_note(f"with seed {seed}")
            raise
