"""The clients of leases are remembered as long as the leases exist."""

from paxos_rsm.calls.callers.identity import CallOrigin
from paxos_rsm.server.etcd import lease_clients
from paxos_rsm.server.etcd.lease_clients import LeaseClients
from paxos_rsm.store.codec import KvCodec
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.store.machine.types import LeaseGrant


def test_clients_of_ended_leases_are_forgotten(monkeypatch):
    """Only lease 1 exists. Once there are too many entries, those of the other leases are dropped."""
    monkeypatch.setattr(lease_clients, "SPARE", 2)
    store = KeyValueMachine(KvCodec())
    store.execute(LeaseGrant(60, 1))
    now = 10.0
    clients = LeaseClients(store, lambda: now)
    for lease in range(1, 6):
        clients.used(lease, CallOrigin("a:1", "ann"))
    assert len(clients) == 1
    now = 12.5
    (found,) = clients.find([1, 2, 9])
    assert (found.lease, found.client.address, found.client.user, found.age_ms) == (1, "a:1", "ann", 2_500)
