"""Bugs in the client library."""

from tests.campaigns.mutants.mutant import Mutant

CLIENT = (
    Mutant(
        name="renewal-waits-behind-bulk-data",
        at="client.transport.keep_alive_stream:KeepAliveStream._needs_race",
        old="self._has_waited(now)",
        new="False",
        rule="a client's own traffic does not end its lease",
        why="a renewal stays on a connection that an upload or a watch has filled",
        program="narrow_link",
    ),
    Mutant(
        name="failed-connection-is-joined-again",
        at="client.transport.stream:ServerStream._run_stream",
        old="channel.failed()",
        new="pass",
        rule="a stream can leave its server",
        why="a stream returns to the server that it has left, because another stream is still connected to it",
        tests=(
            "tests/unit/client/transport/test_login_connections.py"
            "::test_a_stream_that_leaves_a_server_does_not_return_to_that_of_the_others",
        ),
    ),
    Mutant(
        name="refused-commands-return-reversed",
        at="client.transport.window:Window.results",
        old="reversed(again)",
        new="again",
        rule="a client's commands execute in order",
        why="commands that access control has refused for now are repeated in reverse order",
        tests=(
            "tests/unit/client/transport/test_window.py::test_commands_that_were_not_executed_are_repeated_in_order_before_later_ones",
        ),
        fast=True,
    ),
    Mutant(
        name="short-timeout-waits-for-a-long-one",
        at="client.transport.session:SessionStream.queue",
        old="command.deadline < self._alarm_at",
        new="self._alarm is None",
        rule="a call ends at its deadline",
        why="a command times out only at the deadline of an earlier call",
        tests=(
            "tests/unit/client/transport/test_session.py::test_commands_time_out_in_the_order_of_their_deadlines",
        ),
        fast=True,
    ),
    Mutant(
        name="retries-never-wait-longer",
        at="client.transport.calls:Calls.ask",
        old="ATTEMPT_S * 2.0**rounds",
        new="ATTEMPT_S",
        rule="repeated calls back off",
        why="slow servers get another copy of the call every second",
        tests=("tests/unit/client/transport/test_calls.py::test_slow_servers_get_more_time_in_each_round",),
        fast=True,
    ),
    Mutant(
        name="progress-advances-an-uncreated-watch",
        at="client.watches.watch_stream:WatchStream._take_progress",
        old="if watch.live:",
        new="if True:",
        rule="a watch misses no event",
        why="the reply to an earlier progress request moves a new watch past its old events",
        tests=(
            "tests/unit/client/watches/test_watch_stream.py::test_progress_does_not_move_a_watch_that_the_server_has_not_created_yet",
        ),
        fast=True,
    ),
    Mutant(
        name="released-lock-keeps-its-lease-busy",
        at="client.coordination.hold:HoldAttempt._forget",
        old="del turns[self]",
        new="return",
        rule="a lock can be acquired again after a release",
        why="a shared lease can acquire each lock only once",
        tests=(
            "tests/unit/client/coordination/test_locks.py::test_a_cancelled_release_still_deletes_the_key",
        ),
        fast=True,
    ),
    Mutant(
        name="lease-counts-from-the-reply",
        at="client.leases:AsyncLease._granted",
        old="self._renewed(self._requested_at)",
        new="self._renewed(steady_s())",
        rule="a client gives a lease up before the cluster does",
        why="after a slow grant, the client trusts a lease that has expired",
        tests=(
            "tests/unit/client/test_leases.py::test_the_deadline_counts_from_sending_the_grant_and_not_from_its_reply",
        ),
        fast=True,
    ),
    Mutant(
        name="nested-write-is-sent-as-a-query",
        at="client.kv.txn:_reads_only",
        old="(*op.branches[0], *op.branches[1])",
        new="op.branches[0]",
        rule="a transaction that may write goes through the log",
        why="a write in the failure branch of a nested transaction is overlooked",
        tests=("tests/unit/client/kv/test_txn.py::test_a_nested_transaction_is_encoded_and_decoded",),
        fast=True,
    ),
    Mutant(
        name="open-range-leaves-its-namespace",
        at="client.kv.namespace:Namespace.bounds",
        old="prefix_end(self.prefix)",
        new="end",
        rule="a namespace touches only its keys",
        why="a range without an end reads and deletes the keys behind the namespace",
        tests=(
            "tests/unit/client/kv/test_namespace.py::test_the_prefix_is_added_to_requests_and_removed_from_results",
        ),
        fast=True,
    ),
    Mutant(
        name="timeout-cancels-the-shared-login",
        at="client.transport.credentials:Credentials.token",
        old="asyncio.wait([login])",
        new="login",
        rule="a slow login succeeds",
        why="each attempt that ends cancels the login, also for other calls that wait for it",
        tests=(
            "tests/unit/client/transport/test_credentials.py::test_a_slow_login_outlives_the_attempt_that_needed_it",
        ),
        fast=True,
    ),
)
