"""Which keys belong to the queue of a lock."""

from paxos_rsm.store.locking.queue_entries import entry_key, is_queue_entry


def test_a_key_is_a_queue_entry_only_if_it_is_named_after_its_lease():
    assert entry_key(b"jobs", 0xAB) == b"jobs/ab"
    assert is_queue_entry(b"jobs", b"jobs/ab", 0xAB)
    assert not is_queue_entry(b"jobs", b"jobs/ab", 0xAC), "a record that another lease keeps"
    assert not is_queue_entry(b"jobs", b"jobs/0", 0), "a record without a lease"
    assert not is_queue_entry(b"jobs", b"jobs/eu/ab", 0xAB), "a place of the lock jobs/eu"
