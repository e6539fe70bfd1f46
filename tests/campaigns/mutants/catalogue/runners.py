"""Bugs of ``run_as_leader``, ``run_partitions`` and ``run_every``. Their simulated programs find them."""

from tests.campaigns.mutants.mutant import Mutant

RUNNERS = (
    Mutant(
        name="leader-gives-up-after-a-loss",
        at="client.coordination.leader:lead",
        old="await runner.work(lock)",
        new="await runner.work(lock) or not lock.held",
        rule="a leader campaigns again after any loss",
        why="work that was stopped by a loss counts as finished, so the call returns",
        program="leaders",
    ),
    Mutant(
        name="partition-owner-trusts-the-plan",
        at="client.coordination.partitions:PartitionMember._serve",
        old="name.encode()",
        new="(name + self._id).encode()",
        rule="a partition has one owner at a time",
        why="the next owner starts when the plan names it, before the previous one has stopped",
        program="partitions",
    ),
    Mutant(
        name="begun-run-counts-as-done",
        at="client.coordination.intervals:Timetable.next_run",
        old="RunState.RUNNING if self._repeat else RunState.DONE",
        new="RunState.DONE",
        rule="another machine repeats a run whose machine has died",
        why="a run counts as done as soon as it has begun",
        program="intervals",
    ),
)
