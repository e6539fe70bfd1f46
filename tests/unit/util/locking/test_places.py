from paxos_rsm.util.locking.places import is_place, place_key


def test_only_keys_of_a_lease_with_its_number_are_places():
    assert place_key(b"jobs", 0xAB) == b"jobs/ab"
    assert is_place(b"jobs", b"jobs/ab", 0xAB)
    assert not is_place(b"jobs", b"jobs/ab", 0xAC), "a record that another lease keeps"
    assert not is_place(b"jobs", b"jobs/0", 0), "a record without a lease"
    assert not is_place(b"jobs", b"jobs/eu/ab", 0xAB), "a place of the lock jobs/eu"
