"""Bugs in the scheduled commands and tasks of a service."""

from tests.campaigns.mutants.mutant import Mutant

ONCE = "each scheduled call and each result of a task takes effect once"
CANCEL = "cancel tells whether it has prevented the call"
LIVE = "a worker that keeps sending heartbeats never expires"
SCHEDULING = "services.machine.scheduling"
RUNNER = "services.tasks.runner:TaskRunner"
TESTS = "tests/unit/services/scheduling/test_task_runner.py"

TASKS = (
    Mutant(
        name="finish-counts-without-a-pending-call",
        at=f"{SCHEDULING}.task_commands:finish_attempt",
        old="return IGNORED",
        new="""
            if outcome.error:
                return IGNORED
            key = call_id
        """,
        rule=ONCE,
        why="the results of a late attempt and of its retry both count",
        program="errands",
    ),
    Mutant(
        name="index-of-calls-survives-an-undo",
        at=f"{SCHEDULING}.schedule:CallSchedule.queues",
        old="if queues is None or queues.calls[name] is not attributes[name]:",
        new="""
            if queues is not None:
                queues.calls = {each: attributes[each] for each in self.methods}
            if queues is None:
        """,
        rule=ONCE,
        why="after an undo or a load, the order of the pending calls is that of another state",
        program="errands",
    ),
    Mutant(
        name="failed-batch-is-not-undone",
        at=f"{SCHEDULING}.due_commands:DueCommands._undo_and_move",
        old="self._steps.undo(machine, BATCH, slot, REMEDY)",
        new="pass",
        rule=ONCE,
        why="a scheduled command that raises keeps its changes, and runs again",
        program="errands",
    ),
    Mutant(
        name="scheduled-commands-run-early",
        at=f"{SCHEDULING}.due_commands:DueCommands.time_out",
        old="due(COMMANDS, machine.time_ms)",
        new="due(COMMANDS, machine.time_ms + 10)",
        rule="no scheduled call is early",
        why="a batch takes calls that are almost due",
        program="errands",
    ),
    Mutant(
        name="new-code-retries-no-failed-call",
        at=f"{SCHEDULING}.due_commands:DueCommands.time_out",
        old="if has_new_terms and",
        new="if False and",
        rule="new code retries the scheduled commands that have raised",
        why="a fixed command waits out its delay",
        program="errands",
    ),
    Mutant(
        name="cancel-claims-a-begun-task",
        at=f"{SCHEDULING}.schedule:CallSchedule.cancel",
        old="if has_begun(entry):",
        new="if entry.get('running'):",
        rule=CANCEL,
        why="between two attempts, cancel returns True although the other system may have done the work",
        program="errands",
    ),
    Mutant(
        name="cancelled-task-is-retried",
        at=f"{SCHEDULING}.task_commands:start_attempts",
        old='if entry.get("cancelled"):',
        new="if False:",
        rule=CANCEL,
        why="a cancelled task gets further attempts",
        program="errands",
    ),
    Mutant(
        name="begun-task-moves",
        at=f"{SCHEDULING}.schedule:CallSchedule.add",
        old='if has_begun(earlier) and entry["due_ms"] <= now_ms:',
        new="if False:",
        rule="the ID of a task's call never changes",
        why="scheduling a begun task again repeats its work under another ID",
        program="errands",
    ),
    Mutant(
        name="pause-does-not-wait-for-tasks",
        at="services.upgrade.policy:ServicePolicy._lead",
        old="and self._running_tasks():",
        new="and False:",
        rule="a rollout repeats no attempt",
        why="the pause keeps an outcome out of the log until its member is restarted",
        tests=(f"{TESTS}::test_a_pause_waits_for_the_running_attempts_and_none_begins",),
    ),
    Mutant(
        name="stop-does-not-wait-for-tasks",
        at=f"{RUNNER}._wait_until_drained",
        old="await self._drained.wait()",
        new="pass",
        rule="a rollout repeats no attempt",
        why="a clean stop loses the outcomes of running attempts",
        program="errands",
    ),
    Mutant(
        name="hand-over-does-not-wait-for-tasks",
        at="services.port.grpc_port:ServicePort.prepare_hand_over",
        old="if not self._task_runners or",
        new="if True or",
        rule="a rollout repeats no attempt",
        why="the next leader pauses while the stopping one still runs attempts",
        tests=(f"{TESTS}::test_a_leader_that_stops_in_a_rollout_logs_its_outcomes_before_another_can_pause",),
    ),
    Mutant(
        name="running-attempts-take-no-place",
        at=f"{RUNNER}._check",
        old="concurrency - len(self._running)",
        new="concurrency",
        rule="concurrency bounds the attempts of a member",
        why="each Start asks for all places",
        program="errands",
    ),
    Mutant(
        name="hold-does-not-stop-tasks",
        at=f"{RUNNER}._first_call",
        old="if parts_of(self._machine).snapshots.holds_tasks:",
        new="if False:",
        rule="no attempt begins under a hold",
        why="the rehearsal of a restore reaches real customers",
        program="errands",
    ),
    Mutant(
        name="suspects-run-together",
        at=f"{RUNNER}._start",
        old="if suspects:",
        new="if False:",
        rule="a call that crashes its member harms only itself",
        why="one Start grants all calls that were interrupted twice, so the healthy ones are interrupted again",
        tests=(f"{TESTS}::test_calls_that_were_interrupted_twice_run_one_at_a_time_beside_the_others",),
    ),
    Mutant(
        name="tasks-prolong-the-wait-of-a-pause",
        at=f"{RUNNER}._would_delay_pause",
        old="each.last_timeout_at() <= timeout_at",
        new="each.last_timeout_at() < 0",
        rule="a pause waits at most for the timeouts of the running attempts",
        why="each running attempt admits the next, so a busy service never pauses",
        tests=(f"{TESTS}::test_a_pause_that_waits_admits_the_attempts_that_end_earlier",),
    ),
    Mutant(
        name="outage-restarts-no-timeout",
        at=f"{SCHEDULING}.due_commands:DueCommands.note_gap",
        old="gap_ms > tolerance_ms:",
        new="False:",
        rule=LIVE,
        why="after an outage, overdue timeouts run before the heartbeats that have waited",
        program="heartbeats",
    ),
    Mutant(
        name="stalled-log-leaves-no-gap",
        at="services.upgrade.stalls:Stalls.end_if_over",
        old="if probe.delays_work:",
        new="if False:",
        rule=LIVE,
        why="the times from a stall of the disks are logged one by one, so the service sees no outage",
        program="heartbeats",
    ),
    Mutant(
        name="idle-service-seems-away",
        at=f"{SCHEDULING}.due_commands:DueCommands.timers",
        old="times_ms.append(now_ms + tolerance_ms // 2)",
        new="pass",
        rule="without an outage, a timeout is on time",
        why="the leader logs no time between two calls, and each such gap restarts the timeouts",
        program="heartbeats",
    ),
)
