"""Bugs that only rare seeds reach. Each mutant undoes a fix, to show that its scripted test still detects the bug."""

from tests.campaigns.mutants.mutant import Mutant

REGRESSIONS = (
    Mutant(
        name="waiting-session-not-kept-alive",
        at="slot_log.replica.frames.local_sessions:LocalSessions._send_keepalives",
        old="if self.ticks.now >=",
        new="if not session.pending and self.ticks.now >=",
        rule="liveness",
        why="a session expires while its server waits to resend a lost frame",
        tests=(
            "tests/unit/slot_log/replica/test_replica.py"
            "::test_a_session_does_not_expire_while_its_server_waits_to_send_a_lost_frame_again",
        ),
    ),
    Mutant(
        name="commands-of-expired-session-not-replaced",
        at="testing.protocol_sim.client:SimClient.failed",
        old="self.commands_left += len(self.window.in_flight)",
        new="pass",
        rule="liveness",
        why="the simulator waits for the results of commands that ended with their session",
        tests=(
            "tests/unit/testing/protocol_sim/test_client.py::TestSessions::test_the_commands_of_an_expired_session_are_replaced",
        ),
    ),
    Mutant(
        name="outvoted-server-needs-a-snapshot",
        at="testing.protocol_sim.server:SimServer._check_snapshots",
        old="not self.knows_diverged",
        new="True",
        rule="rule 7",
        why="the simulator blames a server that discarded its snapshots because a majority had another state",
        tests=(
            "tests/unit/testing/protocol_sim/test_snapshots.py::TestDamage"
            "::test_a_server_that_gave_up_its_right_state_may_start_without_one",
        ),
    ),
    Mutant(
        name="witness-without-a-hello",
        at="testing.protocol_sim.network:MessageNetwork._arrive",
        old="peer.seen[sender].boot_count",
        new="True",
        rule="rule 9",
        why="the simulator expects a process to recognise the clone of a server that it has never met",
        tests=(
            "tests/unit/testing/protocol_sim/test_copies.py::test_a_stale_vote_does_not_make_a_new_process_a_witness",
        ),
    ),
    Mutant(
        name="catch-up-keeps-an-unmeasured-round-trip",
        at="paxos.decisions:Decisions.caught",
        old="requests.round_trip_ticks",
        new="True",
        rule="liveness",
        why="a catch-up that began before the first measurement never has more than two chunks in flight",
        tests=(
            "tests/unit/paxos/test_peer_rtts.py"
            "::test_a_catch_up_that_begins_before_the_round_trip_is_measured_fills_the_link",
        ),
    ),
    Mutant(
        name="renewal-ignores-a-failed-read",
        at="slot_log.replica.timing.timer_requests:TimerRequests.answered",
        old="None if applied is None else message.remaining_ms",
        new="message.remaining_ms",
        rule="lease",
        why="a follower that replaces its state acknowledges the renewal of a lease that has ended",
        tests=(
            "tests/unit/slot_log/replica/timing/test_timer_requests.py"
            "::test_a_follower_that_cannot_apply_the_slot_of_the_reply_acknowledges_no_restart",
        ),
    ),
)
