"""The busiest keys and clients are found from samples."""

from types import SimpleNamespace

import pytest

from paxos_rsm.calls.callers.identity import CallOrigin
from paxos_rsm.server.monitoring import busiest
from paxos_rsm.server.monitoring.busiest import Busiest
from paxos_rsm.store.codec import encode_command
from paxos_rsm.store.machine.types import CompareTarget, KvCompare, LeaseGrant, Put, Range, Txn

ANN, BOB = CallOrigin("a.example:1", "ann"), CallOrigin("b.example:2", "")


class Stage:
    """A ``Busiest`` tracker that has run for one minute on a manual clock. ``send`` records a client's commands."""

    def __init__(self, *, has_store=True):
        self.now = 100.0
        self.busiest = Busiest(lambda call: call.client, has_store=has_store, clock=lambda: self.now)
        self.busiest.left = 1
        self.now += 60

    def send(self, client, *commands, is_write=True):
        self.busiest.left -= len(commands)
        encoded = [encode_command(command) for command in commands]
        self.busiest.take(encoded, SimpleNamespace(client=client), is_write=is_write)


@pytest.fixture
def stage(monkeypatch):
    """A tracker that samples every request. Its rates are per second, over one minute."""
    monkeypatch.setattr(busiest, "EVERY", 1)
    return Stage()


def test_a_busy_key_names_the_client_that_uses_it_most(stage):
    stage.send(ANN, *[Put(b"hot")] * 540)
    stage.send(BOB, *[Range(b"hot")] * 60, is_write=False)
    stage.send(BOB, *[Put(b"cool")] * 4)  # too few to tell their rate
    (key,) = stage.busiest.busy_keys()
    # 540 writes and 60 reads in 60 s, and one client besides ann.
    assert (key.key, key.writes_per_s, key.reads_per_s, key.more_clients) == (b"hot", 9, 1, 1)
    assert (key.client.address, key.client.user) == ANN
    clients = [
        (each.client.address, each.writes_per_s, each.watches)
        for each in stage.busiest.busy_clients({BOB: 8_000}, {})
    ]
    assert clients == [(ANN.address, 9, 0), (BOB.address, pytest.approx(4 / 60), 8_000)]


def test_samples_expire_after_a_minute_but_a_client_with_watches_stays_listed(stage):
    stage.send(ANN, *[Put(b"hot")] * 10)
    stage.now += 61
    assert not stage.busiest.busy_keys()
    assert [each.client.user for each in stage.busiest.busy_clients({ANN: 1}, {})] == ["ann"]


def test_a_transaction_counts_for_the_first_key_that_it_may_change(stage):
    compared = KvCompare(b"compared", CompareTarget.CREATE, operand=0)
    stage.send(ANN, *[Txn((compared,), (Txn((), (Put(b"changed"),)),))] * 5)
    stage.send(ANN, *[Txn((compared,))] * 5)
    stage.send(ANN, *[LeaseGrant(60, 1)] * 5)  # has no key
    assert [each.key for each in stage.busiest.busy_keys()] == [b"changed", b"compared"]


def test_commands_of_another_machine_have_no_keys(monkeypatch):
    monkeypatch.setattr(busiest, "EVERY", 1)
    stage = Stage(has_store=False)
    stage.send(ANN, *[Put(b"hot")] * 5)
    assert not stage.busiest.busy_keys()
    assert len(stage.busiest.busy_clients({}, {})) == 1


def test_the_rate_is_right_when_only_some_requests_are_sampled():
    stage = Stage()
    calls = []
    stage.busiest._client_of = lambda call: calls.append(call) or ANN
    frame, busiest_ = [encode_command(Put(b"hot"))] * 7, stage.busiest
    for _ in range(60_000):
        busiest_.left -= len(frame)
        if busiest_.left <= 0:
            busiest_.take(frame, None, is_write=True)
    assert len(calls) < 60_000 / 7
    # 60,000 frames of 7 puts in 60 s
    assert busiest_.busy_keys()[0].writes_per_s == pytest.approx(7_000, rel=0.2)


def test_clients_that_hold_memory_are_named_with_their_user_if_it_is_known():
    # bytes of requests, answers, events
    held = {f"ipv4:{ANN.address}": [1, 2, 3], "ipv4:c.example:7": [0, 9, 0]}
    ann, other = Stage().busiest.busy_clients({ANN: 1}, held)
    assert (ann.client.user, ann.request_bytes, ann.answer_bytes, ann.event_bytes) == ("ann", 1, 2, 3)
    assert (other.client.address, other.answer_bytes) == ("c.example:7", 9)
