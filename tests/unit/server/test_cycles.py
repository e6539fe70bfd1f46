"""When a server runs a full garbage collection."""

import gc
import weakref
from types import SimpleNamespace

import pytest

from paxos_rsm.server import cycles

MILLION = 1_000_000


class Heap:
    """A simulated heap, in millions of allocations. A collection takes 0.1 s for each."""

    def __init__(self, monkeypatch, live, snapshot_bytes=0):
        self.live, self.garbage, self.now, self.collected_at = live, 0, 0, []
        self.status = SimpleNamespace(snapshot_slot=0, snapshot_bytes=snapshot_bytes)
        blocks = SimpleNamespace(getallocatedblocks=lambda: (self.live + self.garbage) * MILLION)
        monkeypatch.setattr(cycles, "sys", blocks)
        monkeypatch.setattr(cycles, "gc", SimpleNamespace(freeze=int, unfreeze=int, collect=self._collect))
        monkeypatch.setattr(cycles, "time", SimpleNamespace(monotonic=lambda: self.now))
        self._collector = cycles.CycleCollector(SimpleNamespace(status=lambda: self.status))
        self.collected_at.clear()

    def _collect(self):
        self.collected_at.append(self.live + self.garbage)
        self.now, self.garbage = self.now + self.collected_at[-1] / 10, 0

    def grow(self, steps, *, live=0.0, garbage=0.0, snapshot_every=0):
        for step in range(1, steps + 1):
            self.live, self.garbage = self.live + live, self.garbage + garbage
            if snapshot_every and step % snapshot_every == 0:
                self.status.snapshot_slot += 1
                self.status.snapshot_bytes = 20 * self.live * MILLION
            self._collector.check()


@pytest.mark.parametrize("snapshot_every", [0, 1, 7, 100])
def test_a_large_state_without_cycles_is_never_collected(monkeypatch, caplog, snapshot_every):
    heap = Heap(monkeypatch, 0.25)
    heap.grow(1000, live=0.125, snapshot_every=snapshot_every)
    heap.grow(100, snapshot_every=snapshot_every)
    assert max(heap.collected_at) < 3
    assert not caplog.text


def test_garbage_never_exceeds_the_state_for_long_and_a_long_collection_warns(monkeypatch, caplog):
    heap = Heap(monkeypatch, 0.25)
    heap.grow(100, garbage=0.125)
    assert (set(heap.collected_at), caplog.text) == ({0.625}, "")
    heap.grow(400, live=0.125, garbage=0.125)
    assert heap.garbage <= heap.live
    assert "weakref" in caplog.text


def test_a_large_heap_is_collected_once_a_snapshot_shows_that_the_state_has_not_grown(monkeypatch):
    heap = Heap(monkeypatch, 10, snapshot_bytes=200 * MILLION)
    heap.grow(20, garbage=1)
    assert heap.collected_at == []
    heap.grow(1, snapshot_every=1)
    heap.grow(22, garbage=1)
    assert heap.collected_at == [30, 21, 21]


def test_cycles_of_the_loaded_state_are_freed_too():
    class Order:
        pass

    replica = SimpleNamespace(status=lambda: SimpleNamespace(snapshot_slot=0, snapshot_bytes=0))
    order = Order()
    order.lines = [order]
    try:
        collector, alive = cycles.CycleCollector(replica), weakref.ref(order)
        del order
        gc.collect()
        assert alive() is not None
        collector._collect()
        assert alive() is None
    finally:
        gc.unfreeze()
