"""Changes of the members in the simulation, and the oracle's checks of them."""

from dataclasses import replace

import pytest

from paxos_rsm.paxos.configuration_changes import AddMember, RemoveMember
from paxos_rsm.paxos.membership import Base, Configuration, Member
from paxos_rsm.paxos.messages import Accept, Promise
from paxos_rsm.paxos.quorum import QuorumSizes
from paxos_rsm.paxos.ready import WriteAccepted, WriteCompacted
from paxos_rsm.paxos.types import ConfigChange
from paxos_rsm.testing.checks.oracle import DiskModel
from paxos_rsm.testing.protocol_sim.network import GRACE_TICKS
from paxos_rsm.testing.protocol_sim.server import number_of
from tests.unit.testing.checks.story import FIRST, GENESIS, NODES, Story, X, Y, ballot
from tests.unit.testing.protocol_sim.helpers import broken, busy, follower, play, until


def changing(servers=3, **changes):
    """Returns a cluster with a leader, a client, and servers that can be added."""
    return busy(servers=servers, change=0.01, **changes)


def ask(simulation, server, change):
    """Requests a change. Returns the answer if there is one."""
    answers = []
    server.feed(server.replica.member_requests.ask, simulation.env.now | 1, change, answers.append)
    return answers


def change(simulation, what):
    """Requests a change from a follower, or from the only server, and waits for it."""
    up = [server for server in simulation.servers.values() if server.formed]
    answers = ask(simulation, next((s for s in up if not s.leads), up[0]), what)
    until(simulation, lambda: bool(answers), f"an answer to {what}")
    assert isinstance(answers[0], Configuration)


def remove(simulation, server):
    """Removes a member and waits for the answer."""
    change(simulation, RemoveMember(server.member_id))


class TestMembers:
    def test_a_server_removed_while_down_is_refused_at_its_restart(self):
        simulation = changing()
        server = follower(simulation)
        server.kill()
        remove(simulation, server)
        play(simulation, GRACE_TICKS)
        server.boot()
        until(simulation, lambda: bool(server.fatal_error), "it is told", 1000)
        assert "was removed from the cluster" in server.fatal_error

    def test_a_removed_server_that_is_added_again_is_a_new_member(self):
        simulation = changing()
        server = follower(simulation)
        before = server.node
        remove(simulation, server)
        until(simulation, lambda: not server.up, "it stops", 1000)
        member_id = 300 + server.number
        introduction = replace(server.introduction, member_id=member_id, promote=True)
        change(simulation, AddMember(introduction))
        simulation.nemesis.start_added(simulation.oracle.configuration)
        until(
            simulation, lambda: server.node in simulation.oracle.configuration.nodes, "it votes again", 1000
        )
        assert (server.member_id, number_of(member_id)) == (member_id, server.number)
        assert server.node != before
        assert before in simulation.oracle.configuration.removed

    def test_stopping_as_if_it_had_been_removed_is_reported(self, monkeypatch):
        simulation = changing()
        server = follower(simulation)
        monkeypatch.setattr(
            type(server.replica.node), "removed", property(lambda node: node is server.replica.node)
        )
        with broken("10", f"n{server.number} stops as if it had been removed"):
            play(simulation, 2)


def the_leader_of(simulation):
    """Waits for a leader and returns it."""
    until(simulation, lambda: any(s.leads for s in simulation.servers.values()), "a leader")
    return next(s for s in simulation.servers.values() if s.leads)


# ---- what the oracle says --------------------------------------------------------------------------------------


def member(node, **changes):
    """Returns a member with this node id, by default a voter."""
    return replace(Member(node, 100 + node, f"n{node}", f"http://n{node}:2380"), **changes)


def configuration(*members, request=9, removed=()):
    """Returns a log entry that changes the cluster to these members."""
    voters = sum(not each.learner for each in members)
    return ConfigChange(Configuration(7, members, QuorumSizes.majority(voters), removed, (request,)))


A, B, C = NODES
THREE = tuple(member(node) for node in NODES)
ADD_VOTER_4 = configuration(*THREE, member(4))
ADD_LEARNER_4 = configuration(*THREE, member(4, learner=True))
REMOVE_C = configuration(member(A), member(B), removed=(C,))


@pytest.fixture
def story():
    """An oracle with the voters A, B and C, and server 4, which is not a member yet."""
    cluster = Story()
    cluster.disks[4] = DiskModel(4)
    cluster.promise(FIRST, [4])
    return cluster


class TestQuorums:
    def test_a_new_voter_counts_from_the_next_slot_on(self, story):
        story.vote(2, FIRST, ADD_VOTER_4, [A, 4])
        assert 2 not in story.oracle.chosen
        story.vote(2, FIRST, ADD_VOTER_4, [B])
        assert story.oracle.configuration == ADD_VOTER_4.configuration
        story.vote(3, FIRST, X, [A, B])
        assert 3 not in story.oracle.chosen
        story.vote(3, FIRST, X, [4])
        assert story.oracle.chosen[3] == X

    def test_the_vote_of_a_learner_does_not_count(self, story):
        story.chosen(2, ADD_LEARNER_4)
        story.vote(3, FIRST, X, [A, 4])
        assert 3 not in story.oracle.chosen

    def test_the_vote_of_a_removed_member_does_not_count(self, story):
        story.chosen(2, REMOVE_C)
        story.vote(3, FIRST, X, [A, C])
        assert 3 not in story.oracle.chosen
        story.vote(3, FIRST, X, [B])
        assert story.oracle.chosen[3] == X

    def test_earlier_votes_for_a_later_slot_are_counted_under_the_new_members(self, story):
        story.vote(3, FIRST, X, [A, C])
        story.chosen(2, REMOVE_C)
        assert 3 not in story.oracle.chosen

    def test_votes_in_a_ballot_that_assumed_other_members_choose_nothing(self, story):
        """In ballot 2, B proposed another entry in the slot where ballot 3 then changed the members."""
        story.promise(ballot(2, B))
        story.says(B, Accept(ballot(2, B), 2, Y, 1))
        story.vote(3, ballot(2, B), X, [A, B])
        story.promise(ballot(3, A))
        story.vote(2, ballot(3, A), REMOVE_C, [A, B])
        assert story.oracle.chosen[2] == REMOVE_C
        assert 3 not in story.oracle.chosen

    def test_a_snapshot_must_have_the_configuration_of_the_next_slot(self, story):
        """A Base has the slot of the snapshot, the slot of the last change of members, and the configuration."""
        story.chosen(2, ADD_VOTER_4)
        story.oracle.applied_through = 2
        story.oracle.stands_for(A, Base(2, 2, ADD_VOTER_4.configuration), 2)
        for base in (Base(2, 1, GENESIS.configuration), Base(2, 1, ADD_VOTER_4.configuration)):
            with broken("10", "has a wrong configuration"):
                story.oracle.stands_for(A, base, 2)
        with broken("7", "its snapshot: 1"):
            story.oracle.stands_for(A, Base(1, 1, GENESIS.configuration), 2)


class TestIllegalChanges:
    @pytest.mark.parametrize(
        ("change", "rule", "says"),
        [
            (
                configuration(member(A), member(B), member(4), removed=(C,)),
                "10",
                "changes 2 voters in one change",
            ),
            (configuration(*THREE, member(4), member(5)), "10", "changes 2 voters in one change"),
            (configuration(member(A), member(B), removed=()), "9", "removes {3}, but lists () as removed"),
            (
                configuration(*THREE[:2], member(9, member_id=103, learner=True)),
                "9",
                "gives a member another incarnation",
            ),
            (
                ConfigChange(replace(ADD_VOTER_4.configuration, quorum=QuorumSizes(4, 2, 2))),
                "10",
                "the quorums of 4 voters",
            ),
        ],
    )
    def test_an_illegal_change_of_members_is_reported(self, story, change, rule, says):
        with broken(rule, says):
            story.vote(2, FIRST, change)

    def test_adding_a_removed_node_again_is_reported(self, story):
        story.chosen(2, REMOVE_C)
        with broken("9", "makes removed servers members again"):
            story.vote(3, FIRST, configuration(*THREE, request=10, removed=(C,)))

    def test_executing_a_request_twice_is_reported(self, story):
        story.chosen(2, REMOVE_C)
        with broken("11", "executes the request 9 again"):
            story.vote(3, FIRST, configuration(member(A), member(B), member(4), request=9, removed=(C,)))


class TestCompaction:
    def test_a_promise_may_not_cover_a_compacted_slot_without_its_entry(self, story):
        story.chosen(2, X)
        story.writes(A, WriteCompacted(2))
        story.promise(ballot(2, B))
        story.says(A, Promise(ballot(2, B), 1, 2, (), (), compacted_through=2))
        # This promise was sent before the slot was compacted.
        story.says(A, Promise(ballot(2, B), 2, None, (), ((2, X),)))
        story.says(C, Promise(ballot(2, B), 2, None, (), ()))
        with broken("5", "1 covers slot 2 in its promise, but has lost its vote there"):
            story.says(A, Promise(ballot(2, B), 2, None, (), ()))

    def test_a_compacted_slot_is_not_written_again(self, story):
        story.chosen(2, X)
        story.writes(A, WriteCompacted(2))
        assert story.disks[A].votes == {}
        assert story.disks[A].decided_through == story.disks[A].compacted_through == 2
        with broken("7", "gets an entry for slot 2, but has compacted all slots up to 2"):
            story.writes(A, WriteAccepted(2, FIRST, X))

    def test_a_slot_that_is_not_chosen_is_not_compacted(self, story):
        with broken("7", "compacts slots up to 5, but only 1 are chosen"):
            story.writes(A, WriteCompacted(5))

    def test_compaction_may_not_move_backwards(self, story):
        story.chosen(2, X)
        story.writes(A, WriteCompacted(2))
        with broken("7", "starts above 2, and then above 1"):
            story.writes(A, WriteCompacted(1))
