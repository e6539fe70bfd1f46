"""Checks that the effects of a replicated object's commands are complete.

Only the leader executes a command. The log holds its *effect*, a record of what it changed. If an effect misses a
change, all servers lose that change alike, so no comparison of servers could find the bug.
"""

from collections.abc import Iterable
from typing import Any

from paxos_rsm.machines.base import Position, Timeout
from paxos_rsm.testing.breach import Breach
from paxos_rsm.testing.simulating.contract.guarded import describe_raise
from paxos_rsm.testing.simulating.contract.trial import Baseline, Trial
from paxos_rsm.testing.value_text import short

INCOMPLETE_ADVICE = (
    "change the state only through its attributes, and keep __post_init__ of frozen classes idempotent"
)


def check_effects(trial: Trial, baseline: Baseline) -> None:
    """Checks the effect of each command, and then the effect of each timer that the commands have set."""
    if not trial.commands or not hasattr(baseline.machine.machine, "record"):
        return
    executor = trial.factory.create()
    follower = trial.factory.create()
    # Initial values may be random, so both machines start from one snapshot.
    initial = executor.snapshot(None)
    executor.restore(initial, None)
    follower.restore(initial, None)

    check = EffectCheck(executor.machine, follower.machine)
    for index, command in enumerate(trial.commands):
        check.run(command.data, command.at, checks_undo=index in trial.probe_points)
        trial.counts["effects checked"] += 1
    for timeout in check.timeouts.copy():
        check.run(timeout, trial.commands[-1].at)


class EffectCheck:
    """Two machines of a replicated object. The executor runs each call, and the follower applies only its effect.

    Before and after each call, both must have the same state and the same timers.
    """

    def __init__(self, executor: Any, follower: Any) -> None:
        self.executor = executor
        self.follower = follower
        self.timeouts = _timeouts_for(follower.take_timers())
        """A timeout for each timer that was set so far."""
        executor.take_timers()
        self._digest = follower.digest()
        """The follower's digest after the latest effect."""

    def run(self, call: bytes | Timeout, at: Position, *, checks_undo: bool = True) -> bytes:
        """Returns the answer to a call. Raises Breach if its effect is incomplete, or if it cannot be undone."""
        try:
            is_undo_complete = True
            if checks_undo:
                is_undo_complete = self._can_undo(call, at)
            effect = self._execute(call, at)
            answer: bytes = self.follower.apply_effect(effect, at)
            self._digest = self.follower.digest()
            timers = self.follower.take_timers()
        except Exception as error:
            raise _incomplete(call, f"or its effect {describe_raise(error)}", at) from error
        if not is_undo_complete:
            raise _incomplete(call, "was undone, but left a change", at)
        if timers != self.executor.take_timers() or self._digest != self.executor.digest():
            raise _incomplete(call, "left another state or other timers than its effect", at)
        self.timeouts += _timeouts_for(timers)
        return answer

    def _can_undo(self, call: bytes | Timeout, at: Position) -> bool:
        """Runs and undoes the call on the follower, as a leader does. Returns whether the old state is back."""
        savepoint = self.follower.begin()
        self.follower.record(call, at)
        self.follower.end(savepoint, undo=True)
        return bool(self.follower.digest() == self._digest)

    def _execute(self, call: bytes | Timeout, at: Position) -> bytes:
        """Runs the call on the executor, which keeps the new state. Returns the encoded effect."""
        savepoint = self.executor.begin()
        effect = self.executor.record(call, at)
        self.executor.end(savepoint, undo=False)
        encoded: bytes = effect.encoded()
        return encoded


def _timeouts_for(timers: Iterable[Any]) -> list[Timeout]:
    return [Timeout(each.timer, each.armed) for each in timers]


def _incomplete(call: bytes | Timeout, detail: str, at: Position) -> Breach:
    return Breach("an effect is incomplete", f"{short(call)} {detail}", at, INCOMPLETE_ADVICE)
