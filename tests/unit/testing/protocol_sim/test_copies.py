"""The simulator's copies of disks. tests/campaigns/mutants/catalogue/copies.py has the bugs that they must show."""

from collections import Counter
from dataclasses import replace

from paxos_rsm.paxos.configuration_changes import AddMember
from paxos_rsm.paxos.messages import CatchUpReply, Envelope
from paxos_rsm.testing.protocol_sim.simulation import run_seed
from tests.support.forms import long_only
from tests.unit.testing.protocol_sim.helpers import answered, busy_follower, play, quiet, the_leader, until


@long_only
def test_restored_and_cloned_disk_copies_occur_and_break_no_rule():
    """Runs seeds until each wanted event has occurred."""
    wanted = {
        "old copy put back",
        "old copy of a running server put back",
        "clone refused: IN_USE",
        "clone refused: ROLLED_BACK",
    }
    fired = Counter()
    for seed in range(1, 30):
        changes = quiet(servers=3, clients=1, client_units=1000, calm=0.0, **{"old-copy": 0.2, "clone": 0.2})
        result = run_seed(seed, events=1000, changes=changes)
        assert result.failure is None, (seed, result.failure)
        fired += result.fired
        if wanted <= fired.keys():
            break
    assert wanted <= fired.keys()


def test_a_stale_vote_does_not_make_a_new_process_a_witness():
    """A process that never saw a server's Hello cannot recognise a clone, so the simulator must not expect it to."""
    simulation, voter = busy_follower(streams_carry=True)
    leader, copy = the_leader(simulation), voter.copy()
    answered(simulation, simulation.clients[0], 20)
    assert simulation.nemesis._is_witness(leader, voter, copy)

    # The voter repeats a vote that the copy lacks. All servers die, and the vote reaches the leader's next process.
    simulation.network.send(voter, [Envelope(leader.node, leader.seen[voter.node].votes)])
    for server in simulation.servers.values():
        server.kill()
    leader.boot()
    play(simulation, 1)
    assert simulation.env.fired["stale"]

    simulation.nemesis._start_clone(voter, copy)
    assert not simulation.nemesis._is_witness(leader, voter, copy)


def test_a_new_member_is_a_witness_only_after_it_has_learned_a_configuration():
    """Until then, a copy from before its addition neither dials it nor accepts its stream."""
    simulation, voter = busy_follower(change=0.001)
    leader, added, copy = the_leader(simulation), simulation.servers[4], voter.copy()
    voter.kill()
    voter.boot()
    play(simulation, 10)

    simulation.network.loses = lambda sender, message: type(message) is CatchUpReply
    change = AddMember(replace(added.introduction, member_id=204))
    leader.feed(leader.replica.member_requests.ask, 5, change, lambda outcome: None)
    play(simulation, 5)
    simulation.nemesis.start_added(leader.configuration)
    until(simulation, lambda: added.seen[voter.node].boot_count > copy.boot_count)
    assert not simulation.nemesis._is_witness(added, voter, copy)

    simulation.network.loses = None
    until(simulation, lambda: added.formed)
    assert simulation.nemesis._is_witness(added, voter, copy)
    voter.put_back(copy)
    simulation.network.introduce(voter, added)
    assert not voter.up
    assert "old copy" in voter.fatal_error
