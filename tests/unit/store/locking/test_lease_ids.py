"""Random lease IDs."""

from unittest.mock import Mock

from paxos_rsm.store.locking.lease_ids import new_lease_id


def test_new_ids_differ_and_survive_floating_point():
    ids = {new_lease_id() for _ in range(1000)}
    assert len(ids) == 1000
    assert all(0 < each < 2**53 for each in ids)
    assert max(ids) > 2**52, "fewer bits would collide more often"


def test_a_server_avoids_an_id_that_is_taken():
    is_taken = Mock(side_effect=[True, False])
    assert new_lease_id(is_taken) == is_taken.call_args_list[1].args[0]
