"""Bugs that let one member with a wrong clock, or one that returns, hurt the others."""

from tests.campaigns.mutants.mutant import Mutant

BAD_MEMBERS = (
    Mutant(
        name="no-median-of-clocks",
        at="slot_log.replica.timing.voter_clocks:VoterClocks.day_ms",
        old="else median_ms",
        new="else own_ms",
        rule="a majority gives the time",
        why="one fast clock ends every deadline",
        program="wrong_clock",
    ),
    Mutant(
        name="slow-clock-is-kept",
        at="slot_log.replica.timing.voter_clocks:VoterClocks.day_ms",
        old="abs(own_ms - median_ms)",
        new="own_ms - median_ms",
        rule="a majority gives the time",
        why="deadlines count from a leader's slow clock",
        program="wrong_clock",
    ),
    Mutant(
        name="keepalive-is-a-pre-vote",
        at="paxos.election:LeaderElection.alive",
        old="peer.leader_alive = True",
        new="peer.leader_alive = False",
        rule="a healthy leader stays",
        why="a restarted follower campaigns against a busy leader",
        tests=("tests/unit/paxos/test_election.py::test_a_keepalive_is_not_a_pre_vote",),
    ),
    Mutant(
        name="decided-writes-forwarded-again",
        at="slot_log.replica.frames.local_sessions:LocalSessions.resend_all",
        old="is_lagging and",
        new="False and",
        rule="an overload ends",
        why="each election adds a lagging follower's pending writes to its backlog",
        tests=("tests/unit/slot_log/replica/frames/test_lagging_forwarder.py",),
    ),
)
