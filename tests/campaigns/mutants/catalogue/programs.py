"""Bugs of the server's services and of the client library. Whole programs in simulated worlds find them."""

from tests.campaigns.mutants.mutant import Mutant

PROGRAMS = (
    Mutant(
        name="unknown-outcome-told-as-none",
        at="client.transport.window:Window.expire",
        old="now, unknown)",
        new="now, pending_error)",
        rule="rule 11",
        why="a command that was sent counts as not executed once its deadline has passed",
        program="store",
    ),
    Mutant(
        name="every-read-is-serializable",
        at="client.transport.session:SessionStream.query",
        old="query, serializable",
        new="query, True",
        rule="rule 8",
        why="the client asks for the state of whichever server it is connected to",
        program="store",
    ),
    Mutant(
        name="read-without-a-leader-is-answered",
        at="calls.reads.queries:PendingQuery._confirmed",
        old="applied_slot is None",
        new="False",
        rule="rule 8",
        why="a server answers a read from its own state without a confirmation",
        tests=(
            "tests/unit/calls/sessions/test_session_reads.py::test_a_read_without_a_leader_fails_and_the_stream_lives",
        ),
    ),
    Mutant(
        name="missed-events-are-not-told",
        at="objects.watching:AsyncEventWatch._read",
        old="start != self._after",
        new="False",
        rule="a watcher gets each event once",
        why="a watcher of an object that has fallen behind goes on after a gap without noticing it",
        tests=("tests/unit/objects/test_watching.py::test_a_watcher_that_fell_behind_learns_where_to_go_on",),
    ),
    Mutant(
        name="mirror-reports-without-comparing",
        at="cli.mirror.mirroring:_Mirror._check_end",
        old="await self._compare_keys()",
        new="",
        rule="what is reported as copied was compared",
        why="`mirror` reports success because both clusters have the same revision, although their keys differ",
        tests=("tests/unit/cli/mirror/test_mirroring.py::test_success_is_only_reported_after_a_comparison",),
    ),
)
