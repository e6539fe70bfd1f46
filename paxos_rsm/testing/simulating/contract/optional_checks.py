"""Checks the optional interfaces of a raw state machine: timers, waiting queries and the running digest."""

from paxos_rsm.machines.base import Position
from paxos_rsm.testing.breach import Breach
from paxos_rsm.testing.simulating.contract.case import LoggedCommand
from paxos_rsm.testing.simulating.contract.expiry import (
    compare_digests,
    expire,
    expire_all,
    where_members_differ,
)
from paxos_rsm.testing.simulating.contract.guarded import Guarded, describe_raise
from paxos_rsm.testing.simulating.contract.member_stand_in import MemberStandIn
from paxos_rsm.testing.simulating.contract.pending_calls import scheduled_breach, wrapped_schedule
from paxos_rsm.testing.simulating.contract.trial import Trial

CHECKED_INTERFACES = frozenset({"timed", "checked", "observable"})
"""A machine needs this check only if it has one of these interfaces."""
WAITING_MAX = 8
"""Maximum number of queries that are repeated after each change."""
RAISED_ADVICE = "like apply, the optional methods must not raise, even for an outdated or repeated timeout"


class OptionalInterfacesCheck:
    """Two machines apply every command and timeout, and must agree although only one of them restores snapshots.

    A third, spare machine falls behind. At each probe point, it restores a snapshot of the original machine and takes
    the place of the restored one. Then time passes.
    """

    def __init__(self, trial: Trial, *, restores: bool = True) -> None:
        """Without ``restores``, only the first two machines run, which shows whether snapshots cause a difference."""
        self._trial = trial
        self._restores = restores
        self._random_state = trial.random.getstate()
        queries = trial.random.sample(trial.queries, min(len(trial.queries), WAITING_MAX))
        self._original = MemberStandIn(trial.factory.create().machine, queries)
        self._restored = MemberStandIn(trial.factory.create().machine, queries)
        self._spare = MemberStandIn(trial.factory.create().machine, queries)

    def run(self) -> None:
        try:
            self._run_commands()
        except Breach as breach:
            has_calls = wrapped_schedule(self._original.machine) is not None
            if has_calls and breach.check == "a restored machine is another":
                raise self._explain_difference(breach) from None
            raise

    def _explain_difference(self, breach: Breach) -> Breach:
        """No earlier phase runs scheduled commands, so they may simply not be deterministic."""
        self._trial.random.setstate(self._random_state)
        again = OptionalInterfacesCheck(self._trial, restores=False)
        try:
            again._run_commands()
        except Breach as second:
            if second.check != breach.check:
                return second
            where = where_members_differ((again._original, again._restored))
            detail = (
                f"as scheduled commands ran, two machines that got the same commands came to differ{where}"
            )
            return self._trial.factory.blame(detail, second.at)
        return Breach(breach.check, breach.detail, breach.at)  # with the advice for commands

    def _run_commands(self) -> None:
        at = Position(0, 0)
        try:
            self._start(at)
            for index, command in enumerate(self._trial.commands):
                at = command.at
                if index in self._trial.probe_points:
                    self._restore_and_let_time_pass(at)
                self._apply(command)
            members = [self._original, self._restored]
            if self._restores:
                self._spare.restore_from(self._original, at)
                members.append(self._spare)
            expire_all(members, at)
        except Breach:
            raise
        except Exception as error:
            breach = scheduled_breach(self._original.machine, error, at)
            if breach is None:
                detail = f"as time passed, the machine {describe_raise(error)}"
                breach = Breach("apply raised", detail, at, RAISED_ADVICE)
            raise breach from error

    def _start(self, at: Position) -> None:
        for member in (self._original, self._restored, self._spare):
            member.time_out(stopped=(), timeouts=(), at=at)

    def _restore_and_let_time_pass(self, at: Position) -> None:
        if self._restores:
            self._spare.restore_from(self._original, at)
            self._restored, self._spare = self._spare, self._restored
        members = (self._original, self._restored)
        expire(members, at, self._trial.random)
        compare_digests(members, at)

    def _apply(self, command: LoggedCommand) -> None:
        for member in (self._original, self._restored):
            Guarded(member.machine).apply(command)
            member.observe(command.at)
