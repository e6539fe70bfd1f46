"""A member tells the others when its log cannot be written."""

from tests.unit.slot_log.replica.harness import Servers


def test_a_disk_that_hangs_is_reported_and_a_slow_one_is_not():
    servers = Servers(stall_ticks=20)
    leader = servers.elect()
    client, hanging = servers.open(leader), servers.others[0]

    def is_reported():
        return servers[leader].node.election.peers[hanging].said.disk_is_stuck

    servers.slow_disks.add(hanging)
    client.submit(1, b"a")
    servers.run(15)
    assert not is_reported()
    servers.run(15)
    assert is_reported()
    servers.slow_disks.clear()
    servers.run(10)
    assert not is_reported()
